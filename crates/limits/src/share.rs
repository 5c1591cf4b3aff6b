//! A role's share of a limit that applies to a whole framework or principal.

/// A role may hold this many times the amount that stays free.
const HELD_PER_FREE: usize = 3;

/// Returns whether a role that holds `held` may take `amount` more of a limit that has `free` left.
///
/// A role may use three quarters of what the other roles leave. So a part always stays free for the
/// next role, and the total does not grow with the number of roles. Count by top-level role,
/// because a team can invent sub-roles.
pub fn fits_share(held: usize, amount: usize, free: usize) -> bool {
    held.saturating_add(amount) <= free.saturating_sub(amount).saturating_mul(HELD_PER_FREE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_role_leaves_a_quarter() {
        let mut free = 1024;
        for expected in [768, 192, 48] {
            let mut held = 0;
            while fits_share(held, 1, free) {
                held += 1;
                free -= 1;
            }
            assert_eq!(held, expected);
        }
        assert!(!fits_share(0, usize::MAX, free));
    }
}
