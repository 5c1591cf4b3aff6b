//! The check that a machine's master can leave without stopping the cluster.

use mezzo_enrollment::Machine;
use mezzo_proto::v1::master::MasterStatus;

use crate::error::{AuthorityError, Result};

/// Checks that a majority of the voters on other machines responds. Passes if no voter is on
/// `machine`.
pub(crate) fn check_without(machine: &Machine, masters: &[MasterStatus]) -> Result<()> {
    let voters = masters.iter().filter(|master| master.votes);
    let (leaving, remaining): (Vec<_>, Vec<_>) =
        voters.partition(|master| machine.has_address(&master.address));
    let live = remaining.iter().filter(|master| master.active).count();
    match remaining.len() {
        _ if leaving.is_empty() => Ok(()),
        0 => Err(AuthorityError::LastMaster),
        remaining if live <= remaining / 2 => Err(AuthorityError::NoQuorum { live, remaining }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the first master leave. `V` is a live voter, `v` a silent voter, and `L` a live
    /// learner.
    fn check(masters: &str) -> Result<()> {
        let masters = masters.char_indices().map(|(number, state)| MasterStatus {
            address: format!("m{number}:5050"),
            votes: state != 'L',
            active: state != 'v',
            ..MasterStatus::default()
        });
        let machine = Machine { name: "m0".to_owned(), hosts: vec!["m0".to_owned()] };
        check_without(&machine, &Vec::from_iter(masters))
    }

    #[test]
    fn master_leaves_only_a_live_majority_of_voters() {
        for masters in ["VV", "VVV", "vVV", "VVVv", "VVVVv", "LV"] {
            assert!(check(masters).is_ok(), "{masters}");
        }
        for masters in ["VVv", "VVvL", "VVVvv"] {
            assert!(matches!(check(masters), Err(AuthorityError::NoQuorum { .. })), "{masters}");
        }
        for masters in ["V", "VL"] {
            assert!(matches!(check(masters), Err(AuthorityError::LastMaster)), "{masters}");
        }
    }
}
