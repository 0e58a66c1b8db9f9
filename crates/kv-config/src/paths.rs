//! Where relative paths start. Those of a configuration file, and the defaults, start at the
//! directory of that file, so the file means the same store in every working directory. Those of
//! flags and variables start at the working directory, as in any program.

use std::path::{Path, PathBuf};

use crate::{Assignments, ConfigError, Origin, Settings};

/// A file in one of these is a pipe or the standard input, and has no directory.
const DESCRIPTOR_DIRECTORIES: [&str; 3] = ["/dev", "/dev/fd", "/proc/self/fd"];

/// A path that starts at the directory of the configuration file.
pub(crate) struct RelativePath {
    key: &'static str,
    origin: Origin,
    written: PathBuf,
    anchored: PathBuf,
    file: PathBuf,
}

impl RelativePath {
    /// Refuses the path if the working directory has another one of that name. A node may have its
    /// data, its archive or its password there, and must not start without them. If the file is a
    /// symbolic link, the same holds for data beside its target.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.check_against(&self.written, "the working directory")?;
        match self.file.canonicalize() {
            Ok(target) if self.key == "data" => self
                .check_against(&target.with_file_name(&self.written), "the directory of the link's target"),
            _ => Ok(()),
        }
    }

    fn check_against(&self, other: &Path, owner: &str) -> Result<(), ConfigError> {
        let RelativePath { key, origin, written, anchored, .. } = self;
        let Ok(here) = other.canonicalize() else { return Ok(()) };
        let is_same = anchored.canonicalize().is_ok_and(|there| there == here);
        if is_same || (*key == "data" && !has_nodes(&here)) {
            return Ok(());
        }
        let problem = format!(
            "{} starts at the directory of the configuration file, and so means {}. But {owner} has {here}. \
             Give an absolute path, such as {key}={here}",
            written.display(),
            anchored.display(),
            here = here.display(),
        );
        Err(ConfigError::Value { origin: origin.clone(), key: (*key).to_owned(), problem })
    }
}

/// Makes the relative paths of `file` start at its directory, and returns them.
pub(crate) fn anchor(settings: &mut Settings, file: &Path, assignments: &Assignments) -> Vec<RelativePath> {
    let is_directory =
        |parent: &&Path| !DESCRIPTOR_DIRECTORIES.iter().any(|other| *parent == Path::new(other));
    let Some(directory) = file.parent().filter(is_directory) else { return Vec::new() };
    let mut relative = Vec::new();
    for (key, path) in settings.paths() {
        let origin =
            assignments.get(key).map_or_else(|| Origin::Nowhere(file.to_owned()), |(_, it)| it.clone());
        let is_of_file = matches!(origin, Origin::File { .. } | Origin::Nowhere(_));
        let is_url = path.to_string_lossy().contains("://");
        if is_of_file && path.is_relative() && !is_url {
            let anchored = directory.join(&path);
            let written = std::mem::replace(path, anchored.clone());
            relative.push(RelativePath { key, origin, written, anchored, file: file.to_owned() });
        }
    }
    relative
}

/// Whether a directory has the data directory of a node. It may have one if it cannot be read.
fn has_nodes(directory: &Path) -> bool {
    let Ok(entries) = directory.read_dir() else { return directory.is_dir() };
    entries.flatten().any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"node-"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn settings(file: &str, lines: &str, flags: &[(&str, &str)]) -> Settings {
        let text = format!("node0ip=127.0.0.1\nnode0port=1000\n{lines}");
        let flags = flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Config::parse(Path::new(file), &text, [], flags).unwrap().0.settings
    }

    #[test]
    fn relative_paths_of_a_file_start_at_its_directory() {
        let lines = "password_file=pw\nlog_file=/var/log/kv\narchive=s3://bucket/kv\nbackup_dir=../backups";
        let own = settings("/etc/kv/kv.conf", lines, &[]);
        assert_eq!(own.data, Path::new("/etc/kv/data"));
        assert_eq!(
            [own.password_file, own.log_file, own.archive, own.backup_dir].map(Option::unwrap),
            ["/etc/kv/pw", "/var/log/kv", "s3://bucket/kv", "/etc/kv/../backups"].map(PathBuf::from)
        );
    }

    #[test]
    fn a_link_to_a_file_does_not_pass_over_the_store_beside_that_file() {
        let [real, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [file, link] = [&real, &other].map(|folder| folder.path().join("kv.conf"));
        let text = "node0ip=127.0.0.1\nnode0port=1000\n";
        std::fs::write(&file, text).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        assert!(Config::parse_with_remarks(&link, text, [], []).is_ok());
        std::fs::create_dir_all(real.path().join("data/node-0")).unwrap();
        assert!(Config::parse_with_remarks(&file, text, [], []).is_ok());
        assert!(
            Config::parse_with_remarks(&link, text, [], [])
                .is_err_and(|it| it.to_string().contains("link's target"))
        );
    }

    #[test]
    fn paths_of_flags_and_of_a_pipe_start_at_the_working_directory() {
        assert_eq!(settings("/etc/kv.conf", "data=a", &[("data", "b")]).data, Path::new("b"));
        for file in ["/dev/stdin", "/dev/fd/63", "kv.conf"] {
            assert_eq!(settings(file, "data=a", &[]).data, Path::new("a"), "{file}");
        }
    }
}
