//! How much data fits into a node, by its pod template.

use serde_json::Value;

use crate::overlay::NODE_CONTAINER;
use crate::pod::BASE_MEMORY_BYTES;
use crate::quantity;

/// Returns the bytes that `max_memory` and the memory limit allow; `None` if there is no limit.
pub fn of_template(template: &Value) -> Option<u64> {
    let node = template["spec"]["containers"].as_array()?.iter().find(|it| it["name"] == NODE_CONTAINER)?;
    let mut arguments = node["args"].as_array()?.iter().filter_map(Value::as_str);
    let setting = arguments.find_map(|it| it.strip_prefix("--set=max_memory=")).and_then(setting_bytes);
    let limit = &node["resources"]["limits"]["memory"];
    let limit = limit.as_u64().or_else(|| quantity::bytes(limit.as_str()?));
    // A node needs twice its data, whatever its budget is.
    let by_limit = limit.map(|limit| (limit.saturating_sub(BASE_MEMORY_BYTES) / 2).max(limit / 8));
    setting.filter(|bytes| *bytes > 0).into_iter().chain(by_limit).min()
}

/// Reads a size of the configuration file, in which `MB` is `MiB`.
fn setting_bytes(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let shift = match &*unit.trim().to_ascii_lowercase() {
        "" => 0,
        "kib" | "kb" => 10,
        "mib" | "mb" => 20,
        "gib" | "gb" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::of_template;

    #[test]
    fn the_lower_of_the_setting_and_the_limit_applies() {
        for (setting, limit, mebibytes) in [
            ("16MB", None, Some(16)),
            ("0", None, None),
            ("0", Some("256Mi"), Some(92)),
            ("200MiB", Some("256Mi"), Some(92)),
            ("33554432", Some("256Mi"), Some(32)),
        ] {
            let arguments = [format!("--set=max_memory={setting}")];
            let node =
                json!({"name": "kvserver", "args": arguments, "resources": {"limits": {"memory": limit}}});
            let found = of_template(&json!({"spec": {"containers": [node]}}));
            assert_eq!(found.map(|bytes| bytes >> 20), mebibytes, "{setting} under {limit:?}");
        }
    }
}
