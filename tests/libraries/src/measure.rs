//! Measures the time, threads and memory of a piece of work.
//!
//! The threads and the memory of the process are sampled a hundred times a second while the work
//! runs, and the values from before the work are subtracted. The kernel's own stack for each thread
//! (16 KiB on x86-64) is not included.

use std::fs;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Pause between two samples.
const PAUSE: Duration = Duration::from_millis(10);

/// The time of a piece of work, and the highest values of everything else.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// From its beginning to its end.
    pub elapsed: Duration,
    /// Additional threads.
    pub threads: u64,
    /// Additional resident memory.
    pub resident_kib: u64,
}

/// A sample of the process.
#[derive(Clone, Copy)]
struct Look {
    threads: u64,
    resident_kib: u64,
}

impl Look {
    fn take() -> Look {
        #[cfg(test)]
        tests::LOOKS.fetch_add(1, Ordering::SeqCst);
        let process = fs::read_to_string("/proc/self/status").unwrap_or_default();
        Look { threads: field(&process, "Threads"), resident_kib: field(&process, "VmRSS") }
    }

    fn or_more(self, other: Look) -> Look {
        Look {
            threads: self.threads.max(other.threads),
            resident_kib: self.resident_kib.max(other.resident_kib),
        }
    }
}

/// A number in the text of a file below `/proc`.
fn field(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.unwrap_or_else(|| panic!("the kernel says {name}"))
}

/// Runs `work` on the calling thread and measures it.
///
/// # Panics
/// If `work` does.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Figures) {
    let over = AtomicBool::new(false);
    let looking = Barrier::new(2);
    thread::scope(|scope| {
        // Ends the sampling even if the work panics: the scope waits for it.
        let end = SetOnDrop(&over);
        let looks = scope.spawn(|| {
            // The sampling thread exists before and after the work, so it is not counted.
            let before = Look::take();
            looking.wait();
            let mut most = before;
            while !over.load(Ordering::Relaxed) {
                most = most.or_more(Look::take());
                thread::sleep(PAUSE);
            }
            (before, most)
        });
        looking.wait();
        let began = Instant::now();
        let result = work();
        let elapsed = began.elapsed();
        drop(end);
        let (before, most) = looks.join().expect("looking does not fail");
        let figures = Figures {
            elapsed,
            threads: most.threads - before.threads,
            resident_kib: most.resident_kib - before.resident_kib,
        };
        (result, figures)
    })
}

/// Relaxed: the flag orders nothing, and joining the thread does.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::atomic::AtomicU64;

    use super::*;

    /// Samples that have begun.
    pub(super) static LOOKS: AtomicU64 = AtomicU64::new(0);

    #[test]
    fn threads_memory_and_time_of_the_work_are_seen() {
        const THREADS: usize = 20;
        const BYTES: usize = 32 << 20;
        // The figures are those of the process, in which other tests start and end threads.
        if std::env::var_os("MOON_ALONE").is_none() {
            let name = "measure::tests::threads_memory_and_time_of_the_work_are_seen";
            let mut alone = Command::new(std::env::current_exe().unwrap());
            let output = alone.args(["--exact", name]).env("MOON_ALONE", "1").output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            return assert!(output.status.success() && text.contains("1 passed"), "{text}");
        }
        let ((), figures) = measure(|| {
            let touched = std::hint::black_box(vec![1u8; BYTES]);
            let seen = Barrier::new(THREADS + 1);
            thread::scope(|scope| {
                for _ in 0..THREADS {
                    scope.spawn(|| seen.wait());
                }
                let before = LOOKS.load(Ordering::SeqCst);
                while LOOKS.load(Ordering::SeqCst) < before + 2 {
                    thread::sleep(PAUSE);
                }
                seen.wait();
            });
            drop(touched);
        });
        assert!(figures.elapsed >= PAUSE, "{figures:?}");
        assert_eq!(figures.threads, THREADS as u64, "{figures:?}");
        assert!(figures.resident_kib >= (BYTES / 1024 / 2) as u64, "{figures:?}");
    }

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        assert_eq!(field("VmRSSx:\t1 kB\nVmRSS:\t  23 kB\n", "VmRSS"), 23);
    }
}
