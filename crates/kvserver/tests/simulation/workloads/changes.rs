//! Readers of `CHANGES` keep a copy of the names of some keys, which must equal the store in the
//! end. Each key is written once. So a reader must get each acknowledged write once, those of a
//! slot in order, and both keys of a transaction in one reply.

use std::collections::BTreeSet;

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session, ask_healthy, connect};
use crate::client::{Client, Value};
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::{SETTLE_TIME, concurrently, within};
use crate::trace;

/// No other workload uses it, so it can be flushed. The next one is that of the ledgers.
pub(super) const DATABASE: usize = 7;

const PATTERN: &str = "*copied*";

/// The faults after which a cluster lacks the disk of a data node.
const LOSSES: [&str; 3] = ["replaced-disk", "removal", "conversion"];

/// The number of pairs of keys that are kept; older ones are deleted.
const KEPT_PAIRS: usize = 10;

/// What the writer has done.
#[derive(Default)]
struct Writes {
    begun: usize,
    /// The number and the first key of each acknowledged pair.
    acknowledged: Vec<(usize, String)>,
    is_over: bool,
}

pub(super) fn run(run: &Run) {
    let writes = Spin::default();
    concurrently(3, |part| if part == 0 { write(run, &writes) } else { Reader::new(run, &writes).read() });
}

fn name(number: usize) -> String {
    format!("{}copied{number}", TAGS[number % TAGS.len()])
}

fn write(run: &Run, writes: &Spin<Writes>) {
    let mut session = Session::new(run);
    let layout = &run.cluster.layout;
    let may_flush = layout.shards == 1 || layout.settings.contains("split_requests=on");
    let mut ask = |request: String| session.ask(&format!("SELECT {DATABASE}\n{request}"));
    for number in (0..).take_while(|_| run.is_on()) {
        let key = name(number);
        let expiry = if one_in(3) { format!("PX {}", pick(&[20, 200, 3000])) } else { String::new() };
        writes.lock(|writes| writes.begun = number + 1);
        if let Outcome::Done(_) = ask(format!("MULTI\nSET {key} 1 {expiry}\nRPUSH {key}-twin 1\nEXEC")) {
            writes.lock(|writes| writes.acknowledged.push((number, key)));
        }
        if let Some(old) = number.checked_sub(KEPT_PAIRS).map(name) {
            ask(format!("DEL {old} {old}-twin"));
        }
        if one_in(60) && may_flush {
            ask("FLUSHDB".to_owned());
        }
        pause(1..200);
    }
    writes.lock(|writes| writes.is_over = true);
}

struct Reader<'a> {
    run: &'a Run,
    writes: &'a Spin<Writes>,
    client: Option<Client>,
    options: String,
    cursor: Option<String>,
    /// `None` until the keys are read again.
    copy: Option<BTreeSet<String>>,
    /// The first pair that has begun after the first cursor, and the keys written since that.
    first_pair: usize,
    written: Vec<String>,
    removed: BTreeSet<String>,
}

impl<'a> Reader<'a> {
    fn new(run: &'a Run, writes: &'a Spin<Writes>) -> Reader<'a> {
        let pattern = if one_in(2) { format!("MATCH {PATTERN}") } else { String::new() };
        let options = format!("COUNT {} {pattern}", pick(&[1, 20, 1000]));
        Reader {
            run,
            writes,
            client: None,
            options,
            cursor: None,
            copy: None,
            first_pair: 0,
            written: Vec::new(),
            removed: BTreeSet::new(),
        }
    }

    fn read(mut self) {
        while !self.writes.lock(|writes| writes.is_over) {
            let block = if one_in(2) { format!("BLOCK {}", 1 + below(4000)) } else { String::new() };
            if self.step(&block).is_none_or(|count| count == 0) {
                pause(1..300);
            }
            while self.run.is_silent() {
                pause(100..500);
            }
        }
        // A key may expire between the two looks.
        within(SETTLE_TIME, || {
            self.client = Some(pick(&self.run.cluster.data_members(0)).connect());
            while self.step("").ok_or("a healthy cluster refuses CHANGES")? > 0 {}
            let stored = scan(|request| Some(ask_healthy(self.run, request))).expect("each page has a reply");
            let is_equal = self.copy.as_ref() == Some(&stored);
            is_equal.then_some(()).ok_or(format!("the copy is {:?}, and the store {stored:?}", self.copy))
        });
        self.check_writes();
    }

    fn check_writes(&self) {
        let acknowledged = self.writes.lock(|writes| writes.acknowledged.clone());
        let mut latest = [None; TAGS.len()];
        for (number, key) in acknowledged.iter().filter(|(number, _)| *number >= self.first_pair) {
            let position = self.written.iter().position(|written| written == key);
            let earlier = std::mem::replace(&mut latest[number % TAGS.len()], position);
            assert!(position > earlier, "a reader of changes has {key} at {position:?}: {:?}", self.written);
        }
        if self.first_pair < 3 && acknowledged.len() > 10 {
            tracing::debug!("a reader of changes has missed nothing");
        }
    }

    /// Returns the number of changes in one reply, or `None` if there was none.
    fn step(&mut self, block: &str) -> Option<usize> {
        if self.cursor.is_none() {
            self.cursor = Some(self.ask("CHANGES $")?.items()[0].text().to_owned());
            self.first_pair = self.writes.lock(|writes| writes.begun);
            self.written.clear();
            self.removed.clear();
            self.copy = None;
        }
        if self.copy.is_none() {
            self.copy = Some(scan(|request| self.ask(request))?);
        }
        let reply = self.ask(&format!("CHANGES {} {} {block}", self.cursor.as_ref()?, self.options))?;
        let [cursor, changes] = reply.items() else { panic!("CHANGES returns {reply:?}") };
        self.cursor = Some(cursor.text().to_owned());
        let known = self.written.len();
        for change in changes.items().iter().filter(|change| change.items()[1].number() == DATABASE) {
            self.apply(change.items()[2].text(), change.items()[3].text());
        }
        assert!((self.written.len() - known).is_multiple_of(2), "a transaction is split: {changes:?}");
        Some(changes.items().len())
    }

    fn apply(&mut self, key: &str, happening: &str) {
        match happening {
            "written" => {
                assert!(!self.written.iter().any(|it| it == key), "a reader of changes gets {key} twice");
                self.written.push(key.to_owned());
                self.copy.iter_mut().for_each(|copy| copy.extend([key.to_owned()]));
            }
            "flushed" => {
                tracing::debug!("a reader of changes sees a flush");
                self.copy = None;
            }
            _ => {
                let has_ttl = !key.ends_with("-twin");
                let is_possible = happening == "deleted"
                    || has_ttl && (happening == "expired" || happening == "evicted" && self.run.evicts);
                assert!(is_possible, "a reader of changes hears that {key} is {happening}");
                assert!(self.removed.insert(key.to_owned()), "a reader of changes loses {key} twice");
                self.copy.iter_mut().for_each(|copy| copy.retain(|other| other != key));
            }
        }
    }

    /// Returns the reply to the last line, unless a fault prevents it.
    fn ask(&mut self, request: &str) -> Option<Value> {
        ask_changes(self.run, &mut self.client, request)?.map_err(|Gone| self.cursor = None).ok()
    }
}

/// Returns the keys of this workload, unless a page has no reply. Shards may refuse `KEYS`.
fn scan(mut ask: impl FnMut(&str) -> Option<Value>) -> Option<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    let mut cursor = "0".to_owned();
    loop {
        let page = ask(&format!("SELECT {DATABASE}\nSCAN {cursor} MATCH {PATTERN} COUNT 1000"))?;
        keys.extend(page.items()[1].texts().into_iter().map(str::to_owned));
        cursor = page.items()[0].text().to_owned();
        if cursor == "0" {
            return Some(keys);
        }
    }
}

/// The changes after a cursor are gone, for a cause that the manual names.
pub(super) struct Gone;

/// Returns the reply to the last line of a request, unless a fault prevents it.
pub(super) fn ask_changes(
    run: &Run,
    kept: &mut Option<Client>,
    request: &str,
) -> Option<Result<Value, Gone>> {
    let mut client = kept.take().unwrap_or_else(|| connect(run));
    client.send(request);
    let mut last = None;
    for _ in request.lines() {
        let reply = client.receive(run.longest_request()).ok()?;
        if let (Some("HISTORYGONE"), Value::Error(text)) = (reply.error_code(), &reply) {
            tracing::debug!(text, "a reader of changes loses its place");
            // A node that has installed a snapshot lacks the changes before it, so the disk that
            // is lost may have been the only one with them.
            let lost_disks: u64 = LOSSES.iter().map(|name| trace::count(&format!("fault {name}"))).sum();
            let may_be_lost = lost_disks > 0 && trace::count("installed a snapshot") + lost_disks > 2;
            let is_possible = text.contains("first copy")
                || text.contains("no longer kept") && (may_be_lost || trace::count("fault full-disk") > 0);
            assert!(is_possible, "{client} answers {text} to {request}");
            return Some(Err(Gone));
        }
        let Outcome::Done(reply) = Outcome::of(reply) else { return None };
        last = Some(reply);
    }
    *kept = (!one_in(30)).then_some(client);
    last.map(Ok)
}
