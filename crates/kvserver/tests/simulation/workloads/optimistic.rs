//! `WATCH` is exact: `EXEC` answers nil if its key has changed, and never because of other keys.

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session};
use crate::client::Value;
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;

pub(super) fn run(run: &Run) {
    let rounds = Spin::new(0);
    concurrently(2, |_| {
        let mut watcher = Session::new(run);
        let mut other = Session::new(run);
        while run.is_on() {
            rounds.lock(|rounds| *rounds += 1);
            let key = format!("{}job{}", pick(&TAGS), rounds.lock(|rounds| *rounds));
            if round(&key, &mut watcher, &mut other).is_none() {
                watcher.close();
            }
            pause(1..400);
        }
    });
}

/// Watches a new key. `None` if a fault has ended the round.
fn round(key: &str, watcher: &mut Session<'_>, other: &mut Session<'_>) -> Option<()> {
    let done = |outcome| if let Outcome::Done(reply) = outcome { Some(reply) } else { None };
    if one_in(3) {
        done(other.ask(&format!("SET {key} old")))?;
    }
    done(watcher.ask(&format!("WATCH {key}")))?;
    watcher.is_connected().then_some(())?;
    let is_changed = one_in(3);
    if is_changed {
        done(other.ask(&format!("SET {key} new")))?;
        other.ask(&pick(&["DEL #", "PEXPIRE # 1", "EXISTS #"]).replace('#', key));
    } else {
        let tag = pick(&TAGS);
        let keys: Vec<_> = (0..20).map(|_| format!("{tag}other{}", below(100_000))).collect();
        other.ask(&format!(
            "MSET {} 1\nPEXPIRE {} 50\nDEL {}",
            keys.join(" 1 "),
            keys[0],
            keys[1..].join(" ")
        ));
    }
    pause(pick(&[0..1, 1..1000]));
    let reply = done(watcher.ask(&format!("MULTI\nSET {key} mine\nEXEC")))?;
    assert_eq!(reply == Value::Null, is_changed, "EXEC answers {reply:?} after WATCH {key}");
    Some(())
}
