//! Tools that count the operations of a program: strace or perf for system calls, callgrind for
//! instructions and allocations.
//!
//! Each tool is a prefix of a program's command line, and writes a file.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, process};

/// Counts by name.
pub type Counts = Vec<(String, f64)>;

/// A tool that counts system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tracer {
    /// Counts in the kernel, at full speed.
    Perf,
    /// Stops the program at each call, which makes it slow: more events are ready at each check.
    Strace,
}

/// The calls that perf counts separately; all others are in [`ALL_CALLS`].
const COUNTED_SEPARATELY: [&str; 12] = [
    "recvfrom",
    "recvmsg",
    "read",
    "readv",
    "sendto",
    "sendmsg",
    "write",
    "writev",
    "epoll_wait",
    "epoll_pwait",
    "epoll_pwait2",
    "epoll_ctl",
];

/// The name under which perf counts all system calls together.
pub const ALL_CALLS: &str = "all";

impl Tracer {
    /// Returns the better tool that works on this machine.
    pub fn find() -> Option<Tracer> {
        let probe = Command::new("perf").args(["stat", "-e", "raw_syscalls:sys_enter", "true"]).output();
        match probe {
            Ok(output) if output.status.success() => Some(Tracer::Perf),
            _ => found("strace").then_some(Tracer::Strace),
        }
    }

    /// Returns the words before the command line of a program.
    pub fn prefix(self, output: &Path) -> Vec<String> {
        let output = output.to_string_lossy().into_owned();
        match self {
            Tracer::Strace => ["strace", "-f", "-c", "-o", &output].map(str::to_owned).to_vec(),
            Tracer::Perf => {
                let kinds = COUNTED_SEPARATELY.map(|name| format!("syscalls:sys_enter_{name}"));
                let events = format!("raw_syscalls:sys_enter,{}", kinds.join(","));
                ["perf", "stat", "-x,", "-e", &events, "-o", &output, "--"].map(str::to_owned).to_vec()
            }
        }
    }

    /// Returns its counts, [`ALL_CALLS`] among them.
    ///
    /// # Errors
    /// If the tool wrote nothing.
    pub fn read(self, output: &Path) -> Result<Counts, String> {
        let text = fs::read_to_string(output).map_err(|error| format!("no system calls: {error}"))?;
        Ok(match self {
            Tracer::Perf => text.lines().filter_map(perf_line).collect(),
            Tracer::Strace => {
                let mut counts: Counts = text.lines().filter_map(summary_line).collect();
                counts.push((ALL_CALLS.to_owned(), counts.iter().map(|(_, count)| count).sum()));
                counts
            }
        })
    }
}

/// The sum of those with these names.
pub fn sum(counts: &Counts, names: &[&str]) -> f64 {
    counts.iter().filter(|(name, _)| names.contains(&name.as_str())).map(|(_, count)| count).sum()
}

/// A line of strace's summary: `% time, seconds, usecs/call, calls, [errors,] name`.
pub fn summary_line(line: &str) -> Option<(String, f64)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let name = words.last().filter(|name| **name != "total")?;
    Some(((*name).to_owned(), words.get(3)?.parse().ok()?))
}

/// `20014,,syscalls:sys_enter_recvfrom,...`
fn perf_line(line: &str) -> Option<(String, f64)> {
    let mut fields = line.split(',');
    let (count, _, event) = (fields.next()?, fields.next()?, fields.next()?);
    let name = match event {
        "raw_syscalls:sys_enter" => ALL_CALLS,
        kind => kind.strip_prefix("syscalls:sys_enter_")?,
    };
    Some((name.to_owned(), count.parse().ok()?))
}

/// Returns the words before the command line of a program whose instructions are counted.
pub fn callgrind(output: &Path) -> Vec<String> {
    let file = format!("--callgrind-out-file={}", output.display());
    vec!["valgrind".to_owned(), "--tool=callgrind".to_owned(), file]
}

/// The counts of callgrind, in user space.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Executed {
    /// Instructions.
    pub instructions: f64,
    /// Calls of the C library's allocation functions.
    pub allocations: f64,
}

impl Executed {
    /// Reads the file of callgrind.
    ///
    /// # Errors
    /// If the file is missing or incomplete.
    pub fn read(output: &Path) -> Result<Executed, String> {
        let text = fs::read_to_string(output).map_err(|error| format!("no instructions: {error}"))?;
        executed(&text).ok_or_else(|| "callgrind left no totals".to_owned())
    }
}

fn executed(text: &str) -> Option<Executed> {
    const GIVE_MEMORY: [&str; 5] = ["malloc", "calloc", "realloc", "posix_memalign", "aligned_alloc"];
    // A name is written beside its number only the first time: `cfn=(12) malloc`, later `cfn=(12)`.
    let mut names: HashMap<&str, bool> = HashMap::new();
    let mut gives_memory = false;
    let mut executed = Executed::default();
    let mut totals = None;
    for line in text.lines() {
        let called = line.strip_prefix("cfn=");
        if let Some(name) = called.or_else(|| line.strip_prefix("fn=")) {
            let (number, name) = name.split_once(')').unwrap_or((name, ""));
            // `'2` is the name of a recursive call.
            let name = name.trim().split('\'').next().unwrap_or_default();
            let known = match name.is_empty() {
                true => names.get(number).copied().unwrap_or(false),
                false => *names.entry(number).or_insert(GIVE_MEMORY.contains(&name)),
            };
            gives_memory = called.is_some() && known;
        } else if let Some(calls) = line.strip_prefix("calls=") {
            if gives_memory {
                executed.allocations += calls.split(' ').next()?.parse::<f64>().ok()?;
            }
        } else if let Some(count) = line.strip_prefix("totals: ") {
            totals = count.trim().parse().ok();
        }
    }
    executed.instructions = totals?;
    Some(executed)
}

/// Whether a tool is installed.
pub fn found(tool: &str) -> bool {
    Command::new(tool).arg("--version").output().is_ok_and(|output| output.status.success())
}

/// A directory for the files of the tools, removed on drop.
#[derive(Debug)]
pub struct Scratch(PathBuf);

impl Default for Scratch {
    fn default() -> Self {
        let path = env::temp_dir().join(format!("moon-bench-{}", process::id()));
        // If it fails, a tool cannot write, and reports that.
        let _ = fs::create_dir_all(&path);
        Scratch(path)
    }
}

impl Scratch {
    /// A file that is not there yet.
    pub fn file(&self, name: &str) -> PathBuf {
        let path = self.0.join(name);
        let _ = fs::remove_file(&path);
        path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_summary_is_read_with_and_without_errors() {
        let with = "  6.80    0.000083           6        13         1 read";
        assert_eq!(summary_line(with), Some(("read".to_owned(), 13.0)));
        assert_eq!(
            summary_line("  9.10    0.000111           6        17           mmap"),
            Some(("mmap".to_owned(), 17.0))
        );
        for other in ["% time     seconds  usecs/call     calls    errors syscall", "------ -----------", ""]
        {
            assert_eq!(summary_line(other), None);
        }
        assert_eq!(summary_line("100.00    0.001220           8       138         3 total"), None);
    }

    #[test]
    fn a_line_of_perf_is_read_by_the_name_of_its_call() {
        assert_eq!(
            perf_line("20014,,syscalls:sys_enter_recvfrom,1,100.00,,"),
            Some(("recvfrom".to_owned(), 20014.0))
        );
        assert_eq!(perf_line("7,,raw_syscalls:sys_enter,1,100.00,,"), Some((ALL_CALLS.to_owned(), 7.0)));
        assert_eq!(perf_line("<not supported>,,syscalls:sys_enter_read,0,100.00,,"), None);
        assert_eq!(perf_line("# started on Sunday"), None);
    }

    #[test]
    fn allocations_are_the_calls_of_functions_that_give_memory_wherever_they_were_named() {
        let text = "fn=(1) main\n3 5\ncfn=(2) malloc\ncalls=4 0\n7 90\ncfn=(3) free\ncalls=9 0\n7 8\n\
                    fn=(4) other\n2 2\ncfn=(2)\ncalls=2 0\n7 50\nfn=(2)\n7 140\ncfn=(5) realloc'2\ncalls=1 0\n7 1\n\
                    totals: 300\n";
        assert_eq!(executed(text), Some(Executed { instructions: 300.0, allocations: 7.0 }));
        assert_eq!(executed("fn=(1) main\n3 5\n"), None);
    }
}
