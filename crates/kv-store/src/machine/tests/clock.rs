//! The entry that sets the time of the log back.

use kv_protocol::command::program::{Reply, set_back};

use super::programs::{START, single};
use super::{Driver, bytes};

const DAY: u64 = 86_400_000;

#[test]
fn expired_keys_stay_expired_when_the_time_goes_back() {
    let mut driver = Driver::new();
    let sets: Vec<_> = (0..1000).map(|key| single(&format!("SET key{key} v EX 60"))).collect();
    driver.run(START, &sets);
    driver.call(START, "SET late v EX 100000");
    driver.log_time(START + DAY);
    driver.log_time(START + 1);
    assert_eq!(driver.machine.summary().time, START + DAY, "no other entry sets it back");
    let pin = driver.machine.store().view().pin();
    let mut times = Vec::new();
    for _ in 0..3 {
        driver.apply(set_back(START + 2, true));
        times.push(driver.machine.summary().time);
        assert!((0..1000).all(|key| driver.get(&format!("key{key}")).is_none()));
        driver = Driver::restored(&driver.snapshot());
    }
    assert_eq!(times, [START + DAY, START + DAY, START + 2], "the expired keys are removed first");
    assert_eq!(pin.get(&bytes("key999")), None);
    assert_eq!(driver.call(START + 2, "TTL late"), Reply::Integer(100_000));
}
