//! A consumer of `CHANGES` keeps a copy from the stream alone. Each transaction of the writer
//! returns the state that it leaves in its slot, and the copy must have that state after it.

use std::collections::BTreeMap;

use fiber_runtime::sync::Spin;

use super::changes::{DATABASE, ask_changes};
use super::session::{Outcome, Session};
use crate::client::Value;
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::{SETTLE_TIME, concurrently, within};

/// The keys of a slot: a counter, a hash, a list, a string that expires, and a renamed one.
const NAMES: [&str; 5] = ["n", "accounts", "log", "brief", "renamed"];

/// For each slot and value of its counter, the elements of its keys.
type States = BTreeMap<(String, usize), Vec<Vec<String>>>;

pub(super) fn run(run: &Run) {
    let (states, is_over) = (Spin::default(), Spin::new(false));
    concurrently(
        2,
        |part| if part == 0 { write(run, &states, &is_over) } else { follow(run, &states, &is_over) },
    );
}

fn write(run: &Run, states: &Spin<States>, is_over: &Spin<bool>) {
    let mut session = Session::new(run);
    for number in (0..).take_while(|_| run.is_on()) {
        let tag = pick(&TAGS);
        let [n, accounts, log, brief, renamed] = NAMES.map(|name| format!("{tag}ledger-{name}"));
        let change = match below(4) {
            0 => format!("LPOP {log} 2"),
            1 => format!("LINSERT {log} BEFORE {} middle", below(5)),
            2 => format!("LREM {log} 0 {}", below(5)),
            _ => format!("SET {tag}draft {number}\nRENAME {tag}draft {renamed}"),
        };
        let request = format!(
            "SELECT {}\nMULTI\nHINCRBY {accounts} a {number}\nHINCRBY {accounts} b {}\nRPUSH {log} {}\n{change}\n\
             APPEND {brief} x\nPEXPIRE {brief} {} NX\nINCR {n}\n\
             GET {n}\nHMGET {accounts} a b\nLRANGE {log} 0 -1\nGET {brief}\nGET {renamed}\nEXEC",
            DATABASE + 1,
            -number,
            number % 5,
            pick(&[5, 300, 2000]),
        );
        if let Outcome::Done(Value::Array(replies)) = session.ask(&request) {
            let elements = |reply: &Value| match reply {
                Value::Null => Vec::new(),
                Value::Array(_) => reply.texts().into_iter().map(str::to_owned).collect(),
                _ => vec![reply.text().to_owned()],
            };
            let state = Vec::from_iter(replies[replies.len() - NAMES.len()..].iter().map(elements));
            states.lock(|states| states.insert((tag.to_owned(), state[0][0].parse().unwrap()), state));
        }
        pause(1..200);
    }
    is_over.lock(|is_over| *is_over = true);
}

#[derive(Default)]
struct Consumer {
    /// `None` before a first copy.
    cursor: Option<String>,
    is_copying: bool,
    keys: BTreeMap<String, Vec<String>>,
    seen: States,
}

fn follow(run: &Run, states: &Spin<States>, is_over: &Spin<bool>) {
    let mut consumer = Consumer::default();
    let pattern = if one_in(2) { "MATCH *ledger-*" } else { "" };
    let options = format!("DB {} VALUES LAG COUNT {} {pattern}", DATABASE + 1, pick(&[1, 20, 1000]));
    pause(1..3000);
    while !is_over.lock(|is_over| *is_over) {
        let block = if one_in(2) { format!("BLOCK {}", 1 + below(2000)) } else { String::new() };
        if consumer.step(run, &format!("{options} {block}")).is_none_or(|lag| lag == 0) {
            pause(if one_in(40) && !consumer.is_copying { 1000..15_000 } else { 1..300 });
        }
        while run.is_silent() {
            pause(100..500);
        }
    }
    // In the end the strings have expired, and the copy has learned of it.
    within(SETTLE_TIME, || {
        while consumer.step(run, &options).ok_or("a healthy cluster refuses CHANGES")? != 0 {}
        let brief = consumer.keys.keys().find(|key| key.ends_with("brief"));
        brief.map_or(Ok(()), |key| Err(format!("the copy keeps {key}")))
    });
    for (transaction, state) in states.lock(std::mem::take) {
        let last = consumer.keys.get(&format!("{}ledger-n", transaction.0)).map(|it| it[0].parse().unwrap());
        assert!(last >= Some(transaction.1), "the copy lacks {transaction:?}");
        let copied = consumer.seen.get(&transaction);
        assert!(
            copied.is_none_or(|copied| *copied == state),
            "after {transaction:?}, the copy has {copied:?}, not {state:?}"
        );
    }
    if consumer.seen.len() > 10 {
        tracing::debug!("a copy has had the states of the store");
    }
}

impl Consumer {
    /// Returns the lag, or `None` if there was no reply.
    fn step(&mut self, run: &Run, options: &str) -> Option<i64> {
        self.is_copying |= self.cursor.is_none();
        let request = format!("CHANGES {} {options}", self.cursor.as_deref().unwrap_or("*"));
        let Ok(reply) = ask_changes(run, &mut None, &request)? else {
            self.cursor = None;
            return None;
        };
        let [cursor, changes, Value::Integer(lag)] = reply.items() else {
            panic!("CHANGES returns {reply:?}")
        };
        for transaction in changes.items().chunk_by(|one, next| one.items()[0] == next.items()[0]) {
            let mut counted = None;
            for change in transaction {
                let [_, _, key, happening, commands] = change.items() else { panic!("{change:?}") };
                let (key, happening) = (key.text(), happening.text());
                if happening == "written" && key.ends_with("-n") {
                    counted =
                        Some((&key[..3], self.keys.get(key).map_or(0, |it| it[0].parse().unwrap()) + 1));
                }
                commands.items().iter().for_each(|command| self.execute(&command.texts()));
            }
            if let Some((tag, number)) = counted {
                let key = |name| self.keys.get(&format!("{tag}ledger-{name}")).cloned().unwrap_or_default();
                assert_eq!(
                    key("n"),
                    [number.to_string()],
                    "a transaction of {tag} is missing, or comes twice"
                );
                self.seen.insert((tag.to_owned(), number), NAMES.map(key).into());
            }
        }
        self.cursor = Some(cursor.text().to_owned());
        self.is_copying = *lag < 0;
        Some(*lag)
    }

    fn execute(&mut self, words: &[&str]) {
        let owned = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));
        match words {
            ["FLUSHDB"] => return self.keys.clear(),
            ["SFLUSH", ends @ ..] => {
                let ends = Vec::from_iter(ends.iter().map(|end| end.parse::<u16>().unwrap()));
                let is_flushed = |slot| ends.chunks(2).any(|range| (range[0]..=range[1]).contains(&slot));
                return self.keys.retain(|key, _| !is_flushed(kv_protocol::slots::slot(key.as_bytes())));
            }
            ["DEL", key] => return drop(self.keys.remove(*key)),
            _ => {}
        }
        let own = self.keys.entry(words[1].to_owned()).or_default();
        match words {
            ["SET", _, value, ..] => *own = owned(&[value]),
            ["SETRANGE", _, offset, rest] => {
                assert_eq!(own.concat().len().to_string(), *offset, "{words:?} does not append to {own:?}");
                *own = vec![own.concat() + rest];
            }
            ["HSET", _, pairs @ ..] => {
                own.resize(2, String::new());
                pairs.chunks(2).for_each(|pair| own[usize::from(pair[0] == "b")] = pair[1].to_owned());
            }
            ["RPUSH", _, elements @ ..] => own.extend(owned(elements)),
            ["LPOP", _, count] => drop(own.drain(..count.parse::<usize>().unwrap())),
            ["LINSERT", _, "BEFORE", pivot, element] => {
                own.insert(own.iter().position(|it| it == pivot).unwrap(), element.to_string());
            }
            ["LREM", _, "0", element] => own.retain(|it| it != element),
            ["PEXPIREAT", ..] => {}
            _ => panic!("a consumer gets {words:?}"),
        }
    }
}
