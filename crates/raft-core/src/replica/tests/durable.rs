//! A state machine that keeps its state on a disk of its own.

use super::*;

/// The content of that disk, and the calls that changed it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Stored {
    index: Index,
    sum: u64,
    applies: u64,
    restores: u64,
}

struct OnDisk(Arc<Spin<Stored>>);

impl StateMachine for OnDisk {
    type Output = u64;

    fn durable_index(&self) -> Index {
        self.0.lock(|stored| stored.index)
    }

    fn apply(&mut self, _: EntryId, command: Bytes) -> u64 {
        self.0.lock(|stored| {
            stored.sum += u64::from(command[0]);
            stored.applies += 1;
            stored.sum
        })
    }

    fn applied(&mut self, index: Index) {
        let before = self.0.lock(|stored| std::mem::replace(&mut stored.index, index));
        assert!(before <= index, "the state goes back from {before} to {index}");
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        let sum = self.0.lock(|stored| stored.sum);
        Box::new(move |sink: &mut dyn Write| sink.write_all(&sum.to_le_bytes()))
    }

    fn restore(&mut self, source: &mut dyn Read) -> io::Result<()> {
        let mut sum = [0; 8];
        source.read_exact(&mut sum)?;
        self.0.lock(|stored| (stored.sum, stored.restores) = (u64::from_le_bytes(sum), stored.restores + 1));
        Ok(())
    }
}

/// Starts a cluster of one on `disk` with this state, adds 1 `count` times, and returns the state.
fn add(disk: &SimDisk, stored: &Stored, count: usize) -> Result<Stored, ReplicaError> {
    let mut config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
    config.snapshot_entries = 10;
    // Each entry is a batch, after which a snapshot may be due.
    config.core.max_apply_bytes = 1;
    let state = Arc::new(Spin::new(stored.clone()));
    let (disk, net) = (Arc::new(disk.clone()), Arc::new(End(Arc::default())));
    let replica = Replica::start(config, OnDisk(state.clone()), disk, net)?.with_forwarding();
    replica.read_barrier(soon()).unwrap();
    for _ in 0..count {
        replica.propose(vec![command(1)], soon()).unwrap();
    }
    // The time is virtual: a snapshot that has begun is complete after it.
    time::sleep(Duration::from_secs(1));
    replica.stop();
    Ok(state.lock(|stored| stored.clone()))
}

#[test]
fn a_start_goes_on_after_the_durable_index() {
    crate::testing::simulation(41).run(|| {
        let disk = SimDisk::new(41);
        let early = add(&disk, &Stored::default(), 3).unwrap();
        let middle = add(&disk, &early, 9).unwrap();
        let late = add(&disk, &middle, 2).unwrap();
        assert_eq!((late.sum, late.applies, late.restores), (14, 14, 0));
        // States that were not written at the end: one after the snapshot, and one before it.
        let again = add(&disk, &middle, 0).unwrap();
        assert_eq!((again.sum, again.applies, again.restores), (14, 14, 0));
        let again = add(&disk, &early, 0).unwrap();
        assert_eq!((again.sum, again.restores), (14, 1));
    });
}

#[test]
fn a_state_that_is_ahead_of_the_log_is_refused() {
    crate::testing::simulation(42).run(|| {
        let stored = add(&SimDisk::new(42), &Stored::default(), 3).unwrap();
        let error = add(&SimDisk::new(43), &stored, 0).unwrap_err();
        assert!(error.to_string().contains("the log ends at entry 0"), "{error}");
    });
}
