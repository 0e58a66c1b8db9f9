//! `Instance`: what sets one `redis-server` apart from the others in its directory, and the rule by
//! which a start finds its own keys.
//!
//! Redis finds its keys by the names of its files, so those names decide. The port decides only
//! between instances with the same names.
//!
//! | a known instance has | the start |
//! |---|---|
//! | the same port, and the same `dbfilename` or the same append-only files | is that instance |
//! | another port, and saves its keys to the same files | is that instance, unless both have run at once |
//! | another port, and a file that this start needs for its keys | is refused |
//! | anything else | is a new instance |

const VERSION: &str = "version 1";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instance {
    /// `port 6379`, or the Unix socket of an instance without a port.
    pub(crate) address: String,
    /// The value of `dbfilename`.
    pub(crate) rdb: String,
    /// `APPENDDIRNAME/APPENDFILENAME`, with `appendonly yes`.
    pub(crate) append_only: Option<String>,
    /// `shutdown-on-sigterm save` counts as a save point.
    pub(crate) has_save_points: bool,
    /// The RDB file is in the directory of the node, because another instance has that name.
    pub has_private_rdb: bool,
}

/// An instance that has run in the directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) instance: Instance,
    pub(crate) is_running: bool,
    /// The addresses with which its settings were started while it was running.
    pub(crate) twins: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InstancePlace {
    /// The index of the known instance. `None` for a new one.
    pub(crate) own: Option<usize>,
    pub(crate) has_private_rdb: bool,
}

/// Why a start is refused, with the index of the other instance.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// Only the addresses differ.
    Twin(usize),
    Rdb(usize),
    AppendOnly(usize),
}

impl Instance {
    /// The table of the module. `has_file` says whether the RDB file exists.
    ///
    /// # Errors
    /// Two instances would keep their keys in one file.
    pub(crate) fn choose(&self, known: &[Known], has_file: bool) -> Result<InstancePlace, Conflict> {
        let find = |is_it: &dyn Fn(&Instance) -> bool| known.iter().position(|it| is_it(&it.instance));
        let has_same_files = |it: &Instance| it.rdb == self.rdb && it.append_only == self.append_only;
        let has_a_same_file = |it: &Instance| match (&it.append_only, &self.append_only) {
            (Some(one), Some(other)) => one == other,
            _ => it.rdb == self.rdb,
        };
        let same = find(&|it| it.address == self.address && has_same_files(it))
            .or_else(|| find(&|it| it.address == self.address && has_a_same_file(it)));
        let moved = find(&|it| {
            let has_keys_in_file = it.is_persistent() || (has_file && !it.has_private_rdb);
            has_same_files(it) && it.has_save_points == self.has_save_points && has_keys_in_file
        });
        if let (None, Some(index)) = (same, moved)
            && (known[index].is_running || known[index].twins.contains(&self.address))
        {
            return Err(Conflict::Twin(index));
        }
        let own = same.or(moved);
        let mut is_rdb_taken =
            own.is_some_and(|own| known[own].instance.has_private_rdb && known[own].instance.rdb == self.rdb);
        let needs_rdb = self.has_save_points && self.append_only.is_none();
        for (index, Known { instance, is_running, .. }) in
            known.iter().enumerate().filter(|(index, _)| Some(*index) != own)
        {
            let has_rdb = instance.rdb == self.rdb && !instance.has_private_rdb;
            if self.append_only.is_some() && instance.append_only == self.append_only {
                return Err(Conflict::AppendOnly(index));
            } else if has_rdb && needs_rdb && (*is_running || instance.is_persistent()) {
                return Err(Conflict::Rdb(index));
            }
            is_rdb_taken |= has_rdb;
        }
        Ok(InstancePlace { own, has_private_rdb: is_rdb_taken && !needs_rdb })
    }

    /// Whether Redis would keep its keys across a restart.
    pub(crate) fn is_persistent(&self) -> bool {
        self.has_save_points || self.append_only.is_some()
    }

    pub(crate) fn text(&self) -> String {
        let mut lines =
            vec![VERSION.to_owned(), format!("address {}", self.address), format!("rdb {}", self.rdb)];
        lines.extend(self.append_only.iter().map(|name| format!("append-only {name}")));
        lines.extend(self.has_save_points.then(|| "save-points".to_owned()));
        lines.extend(self.has_private_rdb.then(|| "private-rdb".to_owned()));
        lines.join("\n") + "\n"
    }

    /// Reads what [`Instance::text`] has returned.
    pub(crate) fn parse(text: &str) -> Option<Instance> {
        let mut lines = text.lines();
        lines.next().filter(|first| *first == VERSION)?;
        let mut own = Instance::default();
        for line in lines {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("address", address) => address.clone_into(&mut own.address),
                ("rdb", name) => name.clone_into(&mut own.rdb),
                ("append-only", name) => own.append_only = Some(name.to_owned()),
                ("save-points", "") => own.has_save_points = true,
                ("private-rdb", "") => own.has_private_rdb = true,
                _ => return None,
            }
        }
        (!own.address.is_empty() && !own.rdb.is_empty()).then_some(own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `PORT RDB` and some of `save`, `private`, `running`, `twin=PORT` and `aof=NAME`.
    fn known(text: &str) -> Known {
        let words = Vec::from_iter(text.split(' '));
        let value = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)).map(str::to_owned);
        let instance = Instance {
            address: words[0].to_owned(),
            rdb: words[1].to_owned(),
            append_only: value("aof="),
            has_save_points: words.contains(&"save"),
            has_private_rdb: words.contains(&"private"),
        };
        Known { instance, is_running: words.contains(&"running"), twins: Vec::from_iter(value("twin=")) }
    }

    #[test]
    fn a_start_gets_the_keys_of_no_other_instance() {
        let shared = |own| Ok(InstancePlace { own, has_private_rdb: false });
        let private = |own| Ok(InstancePlace { own, has_private_rdb: true });
        let cases: [(&[&str], &str, bool, _); 20] = [
            (&[], "1 a save", false, shared(None)),
            (&["1 a save"], "2 b save", true, shared(None)),
            (&["1 a save"], "1 b save", true, shared(None)),
            (&["1 a save", "2 b save"], "2 b", true, shared(Some(1))),
            (&["1 a save"], "1 a aof=x", true, shared(Some(0))),
            (&["1 a aof=x"], "1 b aof=x", true, shared(Some(0))),
            // A new port.
            (&["1 a save"], "2 a save", false, shared(Some(0))),
            (&["1 a aof=x"], "2 a aof=x", false, shared(Some(0))),
            (&["1 a"], "2 a", true, shared(Some(0))),
            (&["1 a save running"], "2 a save", false, Err(Conflict::Twin(0))),
            (&["1 a save twin=2"], "2 a save", false, Err(Conflict::Twin(0))),
            // Redis would not save the keys of one of them.
            (&["1 a"], "2 a", false, private(None)),
            (&["1 a save"], "2 a", true, private(None)),
            (&["1 a"], "2 a save", false, shared(None)),
            (&["1 a", "2 a save"], "1 a", true, private(Some(0))),
            (&["2 a private"], "2 a", true, private(Some(0))),
            (&["1 a running"], "2 a save", false, Err(Conflict::Rdb(0))),
            // Append-only files.
            (&["1 a save aof=x"], "2 a save aof=y", true, private(None)),
            (&["1 a aof=x"], "2 b aof=x", false, Err(Conflict::AppendOnly(0))),
            (&["1 a aof=x"], "2 a save", true, Err(Conflict::Rdb(0))),
        ];
        for (before, start, has_file, expected) in cases {
            let all = Vec::from_iter(before.iter().copied().map(known));
            assert_eq!(known(start).instance.choose(&all, has_file), expected, "{start} after {before:?}");
        }
    }

    #[test]
    fn an_instance_is_read_as_it_was_written_and_other_text_is_refused() {
        let instance = Instance { rdb: " my dump ".to_owned(), ..known("1 a save private aof=x/y").instance };
        assert_eq!(Instance::parse(&instance.text()), Some(instance));
        for bad in
            ["", "version 1\n", "version 2\naddress 1\nrdb a\n", "version 1\naddress 1\nrdb a\nother\n"]
        {
            assert_eq!(Instance::parse(bad), None, "{bad:?}");
        }
    }
}
