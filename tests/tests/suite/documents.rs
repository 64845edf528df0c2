//! Runs the commands of the documentation in a lab.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place, binaries, shell};
use farm_tests::farm::{Farm, LIMIT};
use farm_tests::manual::{Command, commands};

/// What a lab does in another way than a server, by how its command begins.
const INSTEAD: [(&str, Instead); 18] = [
    // The tests have built it.
    ("make build", Instead::Nothing),
    ("apt install ./farm_", Instead::Nothing),
    ("make install", Instead::Typed("make --silent -C $PROJECT install DESTDIR=$SCRATCH BUILT=$BUILT")),
    (
        "install -D -m 0644 /usr/share/farm/farmd.toml",
        Instead::Typed("test -s $SCRATCH/usr/share/farm/farmd.toml"),
    ),
    ("vi /etc/farm/farmd.toml", Instead::Configure),
    ("farmd --check", Instead::Typed("farmd --check --config $HOME/farmd.toml")),
    ("farmd doctor", Instead::Typed("farmd doctor --config $HOME/farmd.toml")),
    // There is one /etc/farm for all nodes of a lab.
    ("farmctl setup ", Instead::SetUp),
    // It would change this machine.
    ("sysctl --system", Instead::Nothing),
    ("systemctl daemon-reload", Instead::Nothing),
    ("systemctl enable --now farmd farm-applications", Instead::Start),
    ("systemctl disable --now farm-applications farmd", Instead::Stop),
    ("farmctl node invite", Instead::Invite),
    ("farmctl node join ", Instead::Paste),
    // The edits that the templates ask for.
    (
        "vi pages/module.toml",
        Instead::Typed("sed -i 's/^address = .*/address = \"192.0.2.100\"/' pages/module.toml"),
    ),
    (
        "vi shop/module.toml",
        Instead::Typed(
            "sed -i -e 's/^address = .*/address = \"192.0.2.102\"/' -e 's/^PORT = .*/PORT = \"8081\"/' shop/module.toml",
        ),
    ),
    // All programs are of one build here: it says so.
    ("farmctl cluster finalize", Instead::Typed("farmctl cluster finalize --json 2>&1 | grep -q bad_level")),
    ("rm -r /etc/farm /var/lib/farm", Instead::Typed("rm -r $HOME/data")),
];

/// What is done.
#[derive(Clone, Copy)]
enum Instead {
    Nothing,
    Typed(&'static str),
    /// The lab writes the file.
    Configure,
    /// What it does for a server that needs it, and then its last step.
    SetUp,
    /// Copies the line that it prints.
    Invite,
    /// Pastes that line, which must be the documented one, on a server that is set up.
    Paste,
    /// As systemd does.
    Start,
    /// As systemd does.
    Stop,
}

fn project() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().expect("this crate is a folder of the project").to_path_buf()
}

fn text(page: &str) -> Result<String> {
    fs::read_to_string(project().join(page)).with_context(|| page.to_owned())
}

/// A lab without a farm, in which the documented commands are run.
struct Readers {
    farm: Farm,
    scratch: tempfile::TempDir,
    clipboard: Cell<String>,
}

impl Readers {
    fn new(prefix: &str) -> Result<Self> {
        Ok(Self {
            farm: Farm::unborn(prefix, Mode::Directed)?,
            scratch: tempfile::tempdir()?,
            clipboard: Cell::default(),
        })
    }

    /// Types what a page says.
    fn follow(&self, page: &str) -> Result<()> {
        let text = text(page)?;
        for command in commands(&text) {
            let places = command.at.map_or_else(|| self.farm.nodes().collect(), |place| vec![place]);
            for place in places {
                let done = command.typed.split(" && ").try_for_each(|part| self.obey(place, part));
                done.with_context(|| format!("{page}:{}: {} on {place}", command.line, command.typed))?;
            }
        }
        Ok(())
    }

    fn obey(&self, place: Place, typed: &str) -> Result<()> {
        let instead = INSTEAD.iter().find(|(begin, _)| typed.starts_with(begin));
        match instead.map_or(Instead::Typed(""), |(_, instead)| *instead) {
            Instead::Nothing => Ok(()),
            Instead::Typed("") => self.type_in(place, typed).map(drop),
            Instead::Typed(other) => self.type_in(place, other).map(drop),
            Instead::Configure => self.farm.configure(place).map(drop),
            Instead::SetUp => {
                self.set_up(place)?;
                self.type_in(place, &typed.replace("setup --found", "cluster init --name")).map(drop)
            }
            Instead::Invite => self.type_in(place, typed).map(|line| self.clipboard.set(line)),
            Instead::Paste => {
                let line = self.clipboard.take();
                let documented = typed.trim_end_matches("TOKEN").replace("192.0.2.", "10.77.0.");
                ensure!(line.starts_with(&documented), "the invitation is {line:?}");
                self.set_up(place)?;
                self.type_in(place, &line).map(drop)
            }
            Instead::Start => self.farm.start_farmd(place).map(drop),
            Instead::Stop => {
                self.farm.terminate_farmd(place)?;
                let ended = || Ok(self.farm.farmd(place)?.is_none().then_some(()));
                shell::await_value(&format!("the daemon on {place} ends"), LIMIT, ended)
            }
        }
    }

    fn set_up(&self, place: Place) -> Result<()> {
        if self.farm.farmd(place)?.is_none() {
            self.farm.configure(place)?;
            self.farm.start_farmd(place)?;
        }
        Ok(())
    }

    /// Returns what the command has printed. Addresses and directories are those of the lab.
    fn type_in(&self, place: Place, typed: &str) -> Result<String> {
        let home = self.farm.directory(place)?;
        let own = typed
            .replace("192.0.2.", "10.77.0.")
            .replace("/var/lib/farm", &home.join("data").display().to_string());
        let desk = self.scratch.path().join(place.to_string());
        fs::create_dir_all(&desk)?;
        let built = binaries::find("farmd")?;
        let mut shell = self.farm.command(place, "sh")?;
        shell.args(["-ec", &own]).current_dir(&desk).env("HOME", &home).env("PROJECT", project());
        shell
            .env("SCRATCH", self.scratch.path().join("root"))
            .env("BUILT", built.parent().context("a directory")?);
        if ["farmctl user add ", "farmctl user password "].iter().any(|asks| typed.starts_with(asks)) {
            return shell::feed(&mut shell, "correct horse battery\n");
        }
        shell::run(&mut shell)
    }
}

#[test]
#[ignore = "slow"]
fn who_follows_the_pages_for_operators_has_a_farm() -> Result<()> {
    let readers = Readers::new("documents")?;
    let index = text("docs/operate/README.md")?;
    let linked = index.split('(').skip(1).filter_map(|rest| rest.split_once(".md)"));
    let pages: Vec<String> = linked.map(|(page, _)| format!("docs/operate/{page}.md")).collect();
    let existing = fs::read_dir(project().join("docs/operate"))?.count();
    ensure!(pages.len() + 1 == existing, "{existing} pages, and the index has {pages:?}");
    pages.iter().try_for_each(|page| readers.follow(page))?;
    // The last of them takes this node out.
    for (program, args) in [("ip", &["address", "show", "dev", "lo"][..]), ("nft", &["list", "tables"])] {
        let left = shell::run(readers.farm.command(Place::Node(3), program)?.args(args))?;
        ensure!(!left.contains("10.77") && !left.contains("farm"), "{program}: {left}");
    }
    Ok(())
}

#[test]
fn who_follows_the_first_page_has_a_farm() -> Result<()> {
    Readers::new("readme")?.follow("README.md")
}

#[test]
fn a_prompt_tells_where_a_command_is_typed() {
    let page = "# Title\n```\nnode2# farmctl node leave  # or not\nsaid by it # 1\n# make build\n```\n# no\n";
    let command = |line, at, typed| Command { line, at, typed };
    let expected = [command(3, Some(Place::Node(2)), "farmctl node leave"), command(5, None, "make build")];
    assert_eq!(commands(page), expected);
}
