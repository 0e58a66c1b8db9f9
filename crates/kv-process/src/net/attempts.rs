//! `Attempts`: a call that is repeated until a deadline, and the cause that its caller reports.

use std::time::{Duration, Instant};

use fiber_runtime::time;

pub struct Attempts<E> {
    deadline: Instant,
    pause: Duration,
    cause: Option<E>,
}

impl<E> Attempts<E> {
    pub fn until(deadline: Instant, pause: Duration) -> Attempts<E> {
        Attempts { deadline, pause, cause: None }
    }

    /// Notes why an attempt has failed, and waits before the next one.
    ///
    /// # Errors
    /// There is no time for another one. An attempt that the deadline has cut short only says
    /// "timed out", so the error is then that of the attempt before it.
    pub fn pause(&mut self, error: E) -> Result<(), E> {
        let now = time::now();
        let cause = self.cause.take().filter(|_| now >= self.deadline).unwrap_or(error);
        if now + self.pause >= self.deadline {
            return Err(cause);
        }
        self.cause = Some(cause);
        time::sleep(self.pause);
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::simulation;

    /// Returns the cause that is reported for `failures`. Each has the milliseconds that its
    /// attempt takes, of 100 in all.
    fn cause(failures: &'static [(u64, &str)]) -> Result<(), &'static str> {
        simulation(0).run(move || {
            let millis = Duration::from_millis;
            let mut attempts = Attempts::until(time::now() + millis(100), millis(20));
            failures.iter().try_for_each(|&(took, error)| {
                time::sleep(millis(took));
                attempts.pause(error)
            })
        })
    }

    #[test]
    fn the_cause_is_that_of_the_last_attempt_which_the_deadline_has_not_cut_short() {
        assert_eq!(cause(&[(1, "refused"), (1, "refused")]), Ok(()));
        assert_eq!(cause(&[(1, "refused"), (65, "reset")]), Err("reset"));
        assert_eq!(cause(&[(1, "reset"), (55, "refused"), (5, "timed out")]), Err("refused"));
        assert_eq!(cause(&[(100, "timed out")]), Err("timed out"));
    }
}
