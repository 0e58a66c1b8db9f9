//! What the state hashes at one index say about a node: a pure function.

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of the voters has the hash of this node.
    Agrees,
    /// A majority of the voters has another hash.
    Differs { majority: u64 },
    /// A voter has another hash, and no hash has a majority.
    Disputed,
    /// Too few have answered, and none has another hash.
    Unknown,
}

/// Judges the hash `own`. `votes` has one item for each voter, this node included if it votes:
/// its hash at the same index, or `None` if it has not reported one.
pub(super) fn judge(own: u64, votes: &[Option<u64>]) -> Verdict {
    let mut reported = votes.iter().flatten().copied();
    let has_majority =
        |hash: &u64| votes.iter().filter(|vote| **vote == Some(*hash)).count() > votes.len() / 2;
    match reported.clone().find(has_majority) {
        Some(majority) if majority == own => Verdict::Agrees,
        Some(majority) => Verdict::Differs { majority },
        None if reported.any(|hash| hash != own) => Verdict::Disputed,
        None => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_overrules_a_node() {
        // 0 stands for a voter that has reported no hash. That of the node is 1.
        let cases: [(&[u64], Verdict); 11] = [
            (&[1], Verdict::Agrees),
            (&[1, 1, 2], Verdict::Agrees),
            (&[1, 1, 0], Verdict::Agrees),
            (&[1, 2, 2], Verdict::Differs { majority: 2 }),
            (&[1, 2, 2, 0, 2], Verdict::Differs { majority: 2 }),
            // The node is a learner.
            (&[2], Verdict::Differs { majority: 2 }),
            (&[1, 2], Verdict::Disputed),
            (&[1, 2, 3], Verdict::Disputed),
            (&[1, 2, 2, 0], Verdict::Disputed),
            (&[1, 0, 0], Verdict::Unknown),
            (&[], Verdict::Unknown),
        ];
        for (hashes, verdict) in cases {
            let votes: Vec<_> = hashes.iter().map(|hash| (*hash > 0).then_some(*hash)).collect();
            assert_eq!(judge(1, &votes), verdict, "{hashes:?}");
        }
    }
}
