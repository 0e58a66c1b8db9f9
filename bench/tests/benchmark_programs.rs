//! The benchmarks run, print JSON with the requested results, and end with an error when something
//! failed.

use std::process::{Command, Output};

fn run(program: &str, arguments: &[&str]) -> Output {
    Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"))
}

fn json(program: &str, arguments: &[&str]) -> serde_json::Value {
    let output = run(program, arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("the program prints JSON")
}

#[test]
fn simple_stress_test_follows_its_arguments() {
    for extra in [&["--json"][..], &["--json", "--fibers"]] {
        let arguments = [&["2", "20"], extra].concat();
        let report = json(env!("CARGO_BIN_EXE_simple_stress_test"), &arguments);
        assert_eq!(report["operations"], 40, "{report}");
        assert!(report["latency"]["p50_us"].as_f64() >= Some(10.0), "each operation sleeps 10 us: {report}");
    }
}

#[test]
fn fiber_bench_measures_what_it_is_asked() {
    let asked = ["spawn", "ping-pong", "skynet", "--only", "moon", "--quick", "--json"];
    let report = json(env!("CARGO_BIN_EXE_fiber_bench"), &asked);
    let rows = report["tables"][0]["rows"].as_array().expect("there are rows");
    assert_eq!(rows.len(), 6, "{report}");
    for row in rows {
        assert!(row["cells"][0]["runs"][0].as_f64() > Some(0.0), "{row}");
    }
}

#[test]
fn fiber_bench_drives_echo_servers_on_both_kinds_of_sockets() {
    let asked = ["echo", "idle", "--only", "moon,moon-std", "--quick", "--json"];
    let report = json(env!("CARGO_BIN_EXE_fiber_bench"), &asked);
    let row = &report["tables"][0]["rows"][0];
    for (at, contestant) in ["moon", "moon-std"].into_iter().enumerate() {
        assert_eq!(row["cells"][at]["contestant"], contestant, "{row}");
        assert!(row["cells"][at]["runs"][0].as_f64() > Some(0.0), "{row}");
    }
    let held = &report["tables"][1]["rows"][0];
    assert_eq!(held["cells"][0]["runs"][0], 2000.0, "{held}");
}

#[test]
fn rpc_bench_measures_every_load_of_the_targets() {
    let asked = ["loads", "open", "--only", "moon", "--quick", "--json"];
    let report = json(env!("CARGO_BIN_EXE_rpc_bench"), &asked);
    let rows = report["tables"][0]["rows"].as_array().expect("there are rows");
    let loads: Vec<_> = rows.iter().filter(|row| row["unit"] == "calls/s").collect();
    assert_eq!(loads.len(), 6, "{report}");
    let mut processor_time = 0.0;
    for row in rows.iter().chain(report["tables"][1]["rows"].as_array().expect("there are rows")) {
        let value = row["cells"][0]["runs"][0].as_f64();
        // The number of dropped calls may be zero. So may CPU time, because the kernel
        // updates that of a running thread only at its ticks.
        let is_time = row["what"].as_str().unwrap().contains("CPU time");
        processor_time += value.filter(|_| is_time).unwrap_or(0.0);
        let may_be_zero = row["unit"] == "calls" || is_time;
        assert!(value > Some(0.0) || may_be_zero && value == Some(0.0), "{row}");
    }
    assert!(processor_time > 0.0, "no run of any load took CPU time: {report}");
    assert_eq!(loads[5]["what"], "16 x 4, 1 MiB");
}

#[test]
fn rpc_bench_shows_what_a_pool_saves() {
    let report = json(env!("CARGO_BIN_EXE_rpc_bench"), &["pool", "--only", "moon", "--quick", "--json"]);
    let rows = report["tables"][0]["rows"].as_array().expect("there are rows");
    let connections: Vec<_> = rows
        .iter()
        .filter(|row| row["what"] == "  connections")
        .map(|row| row["cells"][0]["runs"][0].as_f64().expect("the server counts"))
        .collect();
    assert!(matches!(connections[..], [1.0..=10.0, 100.0, 1.0..=10.0, 100.0]), "{connections:?}");
}

#[test]
fn rpc_soak_accounts_for_every_call() {
    let output = run(env!("CARGO_BIN_EXE_rpc_soak"), &["--seconds", "4", "--callers", "8", "--seed", "7"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(text.contains("soak: ok") && text.contains(" issued = "), "{text}");
}

#[test]
fn performance_page_shows_results_in_one_file() {
    let directory = std::env::temp_dir().join(format!("moon-results-{}", std::process::id()));
    let write = |path: &str, text: &[u8]| {
        let path = directory.join(path);
        std::fs::create_dir_all(path.parent().expect("it is in the directory")).expect("it is writable");
        std::fs::write(path, text).expect("the directory is writable");
    };
    write(
        "processor/threads.1",
        &run(env!("CARGO_BIN_EXE_simple_stress_test"), &["2", "5", "--json"]).stdout,
    );
    write("profile/stacks.2", b"kv-0 \n\t 73fc70 raft_core::Core::step (/bin/kvserver)\n\n");
    write("cluster/notes", b"redis-server is not installed\n");
    let page = directory.join("page.html");
    let [from, to] = [&directory, &page].map(|path| path.to_str().expect("the path is text"));
    let output = run(env!("CARGO_BIN_EXE_performance_page"), &[from, to]);
    let html = std::fs::read_to_string(&page).unwrap_or_default();
    let missing = run(env!("CARGO_BIN_EXE_performance_page"), &["/nosuch", to]);
    std::fs::remove_dir_all(&directory).expect("the directory is there");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for text in ["<td>2 threads</td>", "raft_core::Core::step: 100.0 %", "redis-server is not installed"] {
        assert!(html.contains(text), "{text} is missing: {html}");
    }
    // Nothing is loaded from elsewhere.
    assert!(!html.contains("http") && !html.contains(" src="), "{html}");
    assert!(!missing.status.success());
}

#[test]
fn the_performance_test_refuses_a_wrong_option_before_it_builds() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../comprehensive_performance_test.sh");
    let output = run(script, &["--fast"]);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(2) && text.contains("--fast") && text.contains("--help"), "{text}");
}

#[test]
fn a_server_that_is_not_there_is_a_failure() {
    let output = run(
        env!("CARGO_BIN_EXE_kv_bench"),
        &["--address", "127.0.0.1:1", "--seconds", "0.1", "--warmup", "0"],
    );
    assert!(!output.status.success());
}

#[test]
fn a_cluster_that_is_not_there_is_reported_as_not_sent_and_never_as_success() {
    let conf = std::env::temp_dir().join(format!("moon-bench-{}.conf", std::process::id()));
    std::fs::write(&conf, "node0ip=127.0.0.1\nnode0port=1\nnode0http=2\n")
        .expect("the directory is writable");
    let path = conf.to_str().expect("the path is text");
    let output = run(
        env!("CARGO_BIN_EXE_fiber_stress_test"),
        &[path, "1", "3", "5", "put", "--timeout", "0.2", "--json"],
    );
    std::fs::remove_file(&conf).expect("the file is there");
    assert_eq!(output.status.code(), Some(1));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("the program prints JSON");
    assert_eq!((&report["done"], &report["errors"]["unprepared"]), (&0.into(), &3.into()), "{report}");
}

#[test]
fn wrong_arguments_are_explained() {
    let output = run(env!("CARGO_BIN_EXE_fiber_stress_test"), &["nosuch.conf", "0", "1", "1"]);
    assert_eq!(output.status.code(), Some(2));
    let output = run(env!("CARGO_BIN_EXE_fiber_stress_test"), &["nosuch.conf", "1", "1", "1"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("nosuch.conf"));
}
