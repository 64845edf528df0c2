//! Shortens a schedule that fails.

/// Removes ever smaller parts of `positions` while the rest still `fails`.
pub fn shrink(mut positions: Vec<usize>, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let mut size = positions.len();
    while size > 1 {
        size = size.min(positions.len()).div_ceil(2).max(1);
        let mut start = 0;
        while start < positions.len() {
            let end = positions.len().min(start + size);
            let rest = [&positions[..start], &positions[end..]].concat();
            if fails(&rest) { positions = rest } else { start = end }
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_faults_that_matter_are_left() {
        for needed in [&[][..], &[0], &[29], &[3, 4, 17]] {
            let fails = |positions: &[usize]| needed.iter().all(|fault| positions.contains(fault));
            assert_eq!(shrink((0..30).collect(), fails), needed);
        }
    }
}
