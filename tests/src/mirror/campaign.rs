//! Many faults in a row. A campaign takes hours, so it can run in parts.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use super::{Fault, Mirror, name_of};

/// The faults of a campaign, and the part of them to inject.
#[derive(Args)]
pub struct Campaign {
    /// The number of faults in a campaign; by default, each fault once
    #[arg(long, default_value_t = Fault::value_variants().len())]
    faults: usize,
    /// Decides the order of those faults
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Begin with the fault of this number
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    from: NonZeroUsize,
    /// Begin no further fault after this many minutes
    #[arg(long)]
    minutes: Option<u32>,
}

impl Campaign {
    /// Checks the options, so that a mistake does not cost the boot of a lab.
    ///
    /// # Errors
    /// The part has no fault.
    pub fn validate(&self) -> Result<()> {
        ensure!(
            self.from.get() <= self.faults,
            "there is no fault {}: the last is {}",
            self.from,
            self.faults
        );
        Ok(())
    }

    /// Injects the faults of this part.
    ///
    /// # Errors
    /// As [`Fault::inject`].
    pub fn run(&self, mirror: &Mirror) -> Result<()> {
        if let Some(next) = self.play(|fault| fault.inject(mirror))? {
            let Self { faults, seed, .. } = self;
            println!("    the campaign is incomplete: continue with FAULTS={faults} SEED={seed} FROM={next}");
        }
        Ok(())
    }

    /// Returns the number of the next fault if the time is up. Each part injects at least one.
    fn play(&self, mut inject: impl FnMut(Fault) -> Result<()>) -> Result<Option<usize>> {
        let end = self.minutes.map(|minutes| Instant::now() + Duration::from_mins(minutes.into()));
        for (number, fault) in (1..).zip(self.order()).skip(self.from.get() - 1) {
            let began = Instant::now();
            if number > self.from.get() && end.is_some_and(|end| end <= began) {
                return Ok(Some(number));
            }
            let name = format!("fault {number} of {}, {}", self.faults, name_of(&fault));
            inject(fault).with_context(|| format!("seed {}, {name}", self.seed))?;
            println!("    {name} ({:.0?})", began.elapsed());
        }
        Ok(None)
    }

    /// The smallest complete campaign has each fault once. In a long one, those without a boot come four times as often,
    /// because they take a quarter of the time.
    fn order(&self) -> Vec<Fault> {
        let all = Fault::value_variants().iter().copied();
        let quick: Vec<Fault> = all.clone().filter(|fault| !fault.needs_boot()).collect();
        let mut faults: Vec<Fault> = all.chain(quick.repeat(3)).cycle().take(self.faults).collect();
        fastrand::Rng::with_seed(self.seed).shuffle(&mut faults);
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(from: usize, minutes: Option<u32>) -> Campaign {
        Campaign { faults: 200, seed: 7, from: NonZeroUsize::new(from).unwrap(), minutes }
    }

    fn injected(campaign: &Campaign) -> (Vec<Fault>, Option<usize>) {
        let mut faults = Vec::new();
        let next = campaign.play(|fault| {
            faults.push(fault);
            Ok(())
        });
        (faults, next.unwrap())
    }

    #[test]
    fn the_parts_of_a_campaign_have_the_faults_of_the_whole() {
        let (whole, next) = injected(&part(1, None));
        assert_eq!((whole.len(), next), (200, None));
        for from in 1..=200 {
            let next = (from < 200).then_some(from + 1);
            assert_eq!(injected(&part(from, Some(0))), (vec![whole[from - 1]], next));
        }
        assert_eq!(injected(&part(121, Some(90))), (whole[120..].to_vec(), None));
    }

    #[test]
    fn a_part_without_faults_is_refused() {
        assert!(part(200, None).validate().is_ok());
        assert!(part(201, None).validate().is_err());
    }
}
