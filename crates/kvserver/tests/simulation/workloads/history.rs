//! Checks a history of appends and reads for strict serializability.
//!
//! A write appends its number to its keys. So the final values show the order of all writes, and
//! the length that an operation has seen shows its place in that order.

use std::time::Duration;

/// Its number is its index in the history.
#[derive(Clone, Debug, Default)]
pub(super) struct Operation {
    pub(super) keys: Vec<usize>,
    pub(super) writes: bool,
    pub(super) began: Duration,
    pub(super) end: End,
    /// An earlier operation of its connection, which takes effect first.
    pub(super) after: Option<usize>,
    /// An earlier write of its pipeline, without which it is not executed.
    pub(super) needs: Option<usize>,
}

#[derive(Clone, Debug, Default)]
pub(super) enum End {
    /// With the count of numbers that each key had before the operation.
    Done { at: Duration, seen: Vec<usize> },
    #[default]
    NotExecuted,
    /// If it takes effect, then before all writes to its keys that begin after `latest`.
    Unknown { latest: Duration },
}

/// `orders` has the final numbers of each key.
pub(super) fn check(history: &[Operation], orders: &[Vec<usize>]) -> Result<(), String> {
    let copies = |number, key: usize| orders[key].iter().filter(|other| **other == number).count();
    let is_applied = |number: usize| copies(number, history[number].keys[0]) > 0;
    let mut edges: Vec<_> =
        orders.iter().flat_map(|order| order.windows(2)).map(|it| (it[0], it[1])).collect();
    for (number, operation) in history.iter().enumerate() {
        let fail = |problem: String| Err(format!("operation {number} {problem}: {operation:?}"));
        let expected = match operation.end {
            End::Done { .. } => operation.writes,
            End::NotExecuted => false,
            End::Unknown { .. } => is_applied(number),
        };
        let mut counts = operation.keys.iter().map(|key| copies(number, *key));
        if let Some(count) = counts.find(|count| *count != usize::from(expected)) {
            return fail(format!("is applied {count} times"));
        }
        if expected && operation.needs.is_some_and(|earlier| !is_applied(earlier)) {
            return fail("is applied after a hole in its pipeline".to_owned());
        }
        edges.extend(operation.after.map(|earlier| (earlier, number)));
        match &operation.end {
            End::Done { seen, .. } => {
                for (order, &count) in operation.keys.iter().map(|key| &orders[*key]).zip(seen) {
                    if count > order.len() || (operation.writes && order.get(count) != Some(&number)) {
                        return fail("saw a value that never was".to_owned());
                    }
                    edges.extend(order[..count].last().map(|write| (*write, number)));
                    edges
                        .extend(order.get(count).filter(|next| **next != number).map(|next| (number, *next)));
                }
            }
            End::Unknown { latest } if expected => {
                tracing::debug!("a write with an unknown outcome was executed");
                let mut before = orders[operation.keys[0]].iter().take_while(|other| **other != number);
                if let Some(newer) = before.find(|other| history[**other].began > *latest) {
                    return fail(format!("takes effect late, after {newer} {:?}", history[*newer]));
                }
            }
            _ => {}
        }
    }
    add_real_time(history, &mut edges);
    let cycle = find_cycle(2 * history.len(), &edges);
    let cycle: Vec<_> = cycle.into_iter().filter_map(|node| Some((node, history.get(node)?))).collect();
    if cycle.is_empty() { Ok(()) } else { Err(format!("each of these must follow the next: {cycle:?}")) }
}

/// Orders each operation after all that had ended when it began. The ends are a chain of further
/// nodes, which keeps the number of edges linear.
fn add_real_time(history: &[Operation], edges: &mut Vec<(usize, usize)>) {
    let mut ends = Vec::new();
    for (number, operation) in history.iter().enumerate() {
        if let End::Done { at, .. } = operation.end {
            ends.push((at, history.len() + number));
            edges.push((number, history.len() + number));
        }
    }
    ends.sort_unstable();
    edges.extend(ends.windows(2).map(|pair| (pair[0].1, pair[1].1)));
    for (number, operation) in history.iter().enumerate() {
        let earlier = &ends[..ends.partition_point(|(at, _)| *at < operation.began)];
        edges.extend(earlier.last().map(|(_, end)| (*end, number)));
    }
}

/// Removes nodes without predecessors (Kahn's algorithm), and walks backwards through the rest.
fn find_cycle(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let mut successors = vec![Vec::new(); nodes];
    let mut predecessors = vec![0; nodes];
    for &(from, to) in edges {
        successors[from].push(to);
        predecessors[to] += 1;
    }
    let mut free: Vec<usize> = (0..nodes).filter(|node| predecessors[*node] == 0).collect();
    while let Some(node) = free.pop() {
        for &next in &successors[node] {
            predecessors[next] -= 1;
            if predecessors[next] == 0 {
                free.push(next);
            }
        }
    }
    let mut path = Vec::from_iter(predecessors.iter().position(|count| *count > 0));
    while let Some(&last) = path.last() {
        let (before, _) = *edges.iter().find(|(from, to)| *to == last && predecessors[*from] > 0).unwrap();
        if let Some(start) = path.iter().position(|node| *node == before) {
            return path.split_off(start);
        }
        path.push(before);
    }
    path
}

#[test]
fn each_kind_of_wrong_history_is_found() {
    let second = Duration::from_secs;
    let write = |began, end| Operation {
        keys: vec![0],
        writes: true,
        began: second(began),
        end,
        ..Default::default()
    };
    let done = |began, seen| write(began, End::Done { at: second(began + 1), seen: vec![seen] });
    let read = |began, seen| Operation { writes: false, ..done(began, seen) };
    let unknown = write(0, End::Unknown { latest: second(5) });
    let refused = write(0, End::NotExecuted);
    let cases = [
        (vec![done(0, 0), read(0, 0), read(2, 1), unknown.clone()], vec![0, 3], None),
        (vec![done(0, 0)], vec![], Some("applied 0 times")),
        (vec![refused.clone()], vec![0], Some("applied 1 times")),
        (vec![unknown.clone()], vec![0, 0], Some("applied 2 times")),
        (vec![read(0, 1)], vec![], Some("never was")),
        (vec![done(0, 0), read(2, 0)], vec![0], Some("must follow")),
        (vec![done(0, 1), Operation { after: Some(0), ..done(0, 0) }], vec![1, 0], Some("must follow")),
        (vec![refused, Operation { needs: Some(0), ..done(0, 0) }], vec![1], Some("hole")),
        (vec![unknown, done(6, 0)], vec![1, 0], Some("late")),
    ];
    for (history, order, problem) in cases {
        match (check(&history, &[order]), problem) {
            (Ok(()), None) => {}
            (Err(found), Some(problem)) if found.contains(problem) => {}
            (found, _) => panic!("{found:?} instead of {problem:?}: {history:?}"),
        }
    }
}
