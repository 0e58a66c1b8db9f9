//! The files of `monitoring/` fit the nodes.

use std::collections::BTreeSet;

use super::*;

#[test]
fn alerts_and_dashboard_name_metrics_that_nodes_have() {
    let (place, ports) = Place::with_listeners("");
    let backups = format!("backup_dir={}", place.folder.path().join("backups").display());
    let mut command = place.kvserver(&["--id", "0", "--set", &backups]);
    let _node = Guard::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
    place.wait_until_served();
    let page = http_get(ports.http, "/metrics");
    let known: BTreeSet<&str> =
        page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    for file in ["alerts.yaml", "grafana.json"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../monitoring").join(file);
        let text = std::fs::read_to_string(path).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: BTreeSet<&str> = words
            .filter(|word| word.starts_with("kv_") || word.starts_with("process_"))
            .map(|word| word.strip_suffix("_bucket").unwrap_or(word))
            .collect();
        assert!(named.len() > 10, "{named:?}");
        let unknown: Vec<_> = named.difference(&known).collect();
        assert!(unknown.is_empty(), "{file} names metrics that no node has: {unknown:?}");
    }
}

#[test]
fn metrics_name_the_cluster_and_count_reads() {
    let (place, ports) = Place::with_listeners("");
    let _node = Guard::start(place.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    place.wait_until_served();
    for command in ["SET a 1", "GET a", "HLEN h", "PING"] {
        redis(ports.resp, command);
    }
    let page = http_get(ports.http, "/metrics");
    assert!(page.lines().any(|line| line == "kv_reads_total 2"), "{page}");
    let number =
        page.lines().find_map(|line| line.strip_prefix("kv_cluster_info{number=\"")?.strip_suffix("\"} 1"));
    assert!(number.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).unwrap() > 0), "{page}");
}
