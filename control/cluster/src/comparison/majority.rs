//! Decides from the hashes of the voters whether the leader's registry counts as the right one.
//! Pure.

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Majority {
    /// No other registry has more voters.
    Confirmed,
    /// More voters agree with this one than with the leader.
    Outvoted(u64),
    /// The voters that have not responded could outvote the leader.
    Open,
}

/// `others` has the identity and the hash of each other voter that sent one; `silent` voters did
/// not respond.
pub(super) fn count_votes(own: u64, others: &[(u64, u64)], silent: usize) -> Majority {
    let count = |wanted: u64| others.iter().filter(|(_, hash)| *hash == wanted).count();
    let rival = others
        .iter()
        .filter(|(_, hash)| *hash != own)
        .map(|(id, hash)| (count(*hash), *id))
        .max();
    let agreeing = count(own) + 1;
    let (opposed, rival) = rival.unwrap_or_default();
    if opposed > agreeing + silent {
        Majority::Outvoted(rival)
    } else if opposed + silent > agreeing {
        Majority::Open
    } else {
        Majority::Confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_voters_are_right_and_the_leader_breaks_a_tie() {
        assert_eq!(count_votes(7, &[], 0), Majority::Confirmed);
        assert_eq!(count_votes(7, &[(2, 8)], 0), Majority::Confirmed);
        assert_eq!(count_votes(7, &[(2, 8), (3, 7)], 0), Majority::Confirmed);
        assert_eq!(count_votes(7, &[(2, 8), (3, 9)], 0), Majority::Confirmed);
        assert_eq!(count_votes(7, &[(2, 8), (3, 8)], 0), Majority::Outvoted(3));
        assert_eq!(count_votes(7, &[(2, 8)], 1), Majority::Open);
        assert_eq!(count_votes(7, &[(2, 8), (3, 8)], 2), Majority::Open);
    }
}
