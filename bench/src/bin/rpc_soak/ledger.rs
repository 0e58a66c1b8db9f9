//! Records of all calls: one file of the server, one of the client, and their comparison at the
//! end.
//!
//! The server records a call's number before it does anything else for it. It uses one `write` for
//! each, so the record survives a kill of the process. The client records how each call ended. Both
//! files grow; the memory of the programs does not.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use fiber_runtime::sync::Mutex;

/// How a call ended for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// With the right reply.
    Ok,
    /// With an error of the service, which therefore saw the call.
    Failed,
    /// With an error which guarantees that the call was not executed.
    NotExecuted,
    /// With an error that guarantees nothing.
    Unknown,
}

const OUTCOMES: [Outcome; 4] = [Outcome::Ok, Outcome::Failed, Outcome::NotExecuted, Outcome::Unknown];

/// The server's records: numbers of the calls that its service saw. Several processes write to one
/// file, one after the other.
pub(crate) struct Executed(File);

impl Executed {
    pub(crate) fn append_to(path: &Path) -> io::Result<Executed> {
        OpenOptions::new().create(true).append(true).open(path).map(Executed)
    }

    pub(crate) fn note(&self, number: u64) -> io::Result<()> {
        (&self.0).write_all(&number.to_le_bytes())
    }
}

/// The client's records.
pub(crate) struct Ended(Mutex<BufWriter<File>>);

impl Ended {
    pub(crate) fn create(path: &Path) -> io::Result<Ended> {
        Ok(Ended(Mutex::new(BufWriter::new(File::create(path)?))))
    }

    pub(crate) fn note(&self, number: u64, outcome: Outcome) -> io::Result<()> {
        let code = OUTCOMES.iter().position(|known| *known == outcome).unwrap_or_default() as u64;
        self.0.lock().write_all(&(number << 2 | code).to_le_bytes())
    }

    pub(crate) fn finish(&self) -> io::Result<()> {
        self.0.lock().flush()
    }
}

/// The result of the comparison.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// Calls by outcome, in the order of [`Outcome`].
    pub(crate) outcomes: [u64; 4],
    /// The calls with an unknown outcome that were executed.
    pub(crate) unknown_executed: u64,
    /// Sentences about contradictory calls; at most a few, and their number.
    pub(crate) wrong: Vec<String>,
    pub(crate) wrong_count: u64,
}

impl Account {
    pub(crate) fn count(&self, outcome: Outcome) -> u64 {
        OUTCOMES.iter().zip(self.outcomes).find(|(known, _)| **known == outcome).map_or(0, |(_, count)| count)
    }

    fn complain(&mut self, sentence: String) {
        self.wrong_count += 1;
        if self.wrong.len() < 10 {
            self.wrong.push(sentence);
        }
    }
}

/// Compares both files for the calls 1 to `issued`.
pub(crate) fn compare(executed: &Path, ended: &Path, issued: u64) -> io::Result<Account> {
    let mut account = Account::default();
    let mut times = vec![0_u8; usize::try_from(issued).map_err(io::Error::other)? + 1];
    read_numbers(executed, |number| match usize::try_from(number).ok().and_then(|at| times.get_mut(at)) {
        Some(count) if number > 0 => *count = count.saturating_add(1),
        _ => account.complain(format!("call {number} was executed and never issued")),
    })?;
    let mut seen = vec![false; times.len()];
    read_numbers(ended, |noted| {
        let (number, code) = (noted >> 2, (noted & 3) as usize);
        let at = number as usize;
        if at == 0 || at >= seen.len() || std::mem::replace(&mut seen[at], true) {
            return account.complain(format!("call {number} ended and was not waited for"));
        }
        account.outcomes[code] += 1;
        let count = times[at];
        let right = match OUTCOMES[code] {
            Outcome::Ok | Outcome::Failed => count == 1,
            Outcome::NotExecuted => count == 0,
            Outcome::Unknown => count <= 1,
        };
        if !right {
            account.complain(format!(
                "call {number} ended as {:?} and was executed {count} times",
                OUTCOMES[code]
            ));
        } else if OUTCOMES[code] == Outcome::Unknown && count == 1 {
            account.unknown_executed += 1;
        }
    })?;
    for number in seen.iter().enumerate().skip(1).filter(|(_, seen)| !**seen).map(|(number, _)| number) {
        account.complain(format!("call {number} was issued and never ended"));
    }
    Ok(account)
}

fn read_numbers(path: &Path, mut each: impl FnMut(u64)) -> io::Result<()> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let mut bytes = [0; 8];
    loop {
        match file.read_exact(&mut bytes) {
            Ok(()) => each(u64::from_le_bytes(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(executed: &[u64], ended: &[(u64, Outcome)], issued: u64) -> Account {
        let unique = format!("{}-{:?}", std::process::id(), std::thread::current().id());
        let path = |name| std::env::temp_dir().join(format!("moon-soak-{unique}-{name}"));
        let (server, client) = (path("executed"), path("ended"));
        let notes = Executed::append_to(&server).unwrap();
        executed.iter().for_each(|number| notes.note(*number).unwrap());
        let notes = Ended::create(&client).unwrap();
        ended.iter().for_each(|(number, outcome)| notes.note(*number, *outcome).unwrap());
        notes.finish().unwrap();
        let account = compare(&server, &client, issued).unwrap();
        std::fs::remove_file(server).unwrap();
        std::fs::remove_file(client).unwrap();
        account
    }

    #[test]
    fn account_that_adds_up_has_no_complaint() {
        use Outcome::*;
        let ended = [(1, Ok), (2, Failed), (3, NotExecuted), (4, Unknown), (5, Unknown)];
        let found = account(&[5, 2, 1], &ended, 5);
        assert_eq!(found.wrong, [""; 0]);
        assert_eq!((found.outcomes, found.unknown_executed), ([1, 1, 1, 2], 1));
    }

    #[test]
    fn every_kind_of_mistake_is_named() {
        use Outcome::*;
        for (executed, ended, issued, complaint) in [
            (&[][..], &[(1, Ok)][..], 1, "call 1 ended as Ok and was executed 0 times"),
            (&[1, 1], &[(1, Ok)], 1, "call 1 ended as Ok and was executed 2 times"),
            (&[], &[(1, Failed)], 1, "call 1 ended as Failed and was executed 0 times"),
            (&[1], &[(1, NotExecuted)], 1, "call 1 ended as NotExecuted and was executed 1 times"),
            (&[1, 1], &[(1, Unknown)], 1, "call 1 ended as Unknown and was executed 2 times"),
            (&[], &[], 1, "call 1 was issued and never ended"),
            (&[7], &[], 0, "call 7 was executed and never issued"),
            (&[1], &[(1, Ok), (1, Unknown)], 1, "call 1 ended and was not waited for"),
        ] {
            let found = account(executed, ended, issued);
            assert_eq!(found.wrong, [complaint]);
        }
    }
}
