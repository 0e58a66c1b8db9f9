//! Locations, and objects in a directory.

use std::time::Duration;

use super::*;

fn read(bucket: &Bucket, name: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    bucket.get(name)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn names(bucket: &Bucket, prefix: &str) -> Vec<String> {
    bucket.list(prefix).unwrap().into_iter().map(|object| object.name).collect()
}

#[test]
fn a_location_is_shown_as_it_is_read() {
    for (text, shown) in [
        ("s3://moon", "s3://moon"),
        ("S3://moon//a b/grün+%20/", "s3://moon/a b/grün+%20"),
        (
            "s3://moon/a?style=path&region=auto&endpoint=http%3A%2F%2F[::1]:9000/",
            "s3://moon/a?endpoint=http://[::1]:9000&region=auto&style=path",
        ),
        ("s3://moon?credentials=instance", "s3://moon?credentials=instance"),
        ("file:///var/a%20b", "/var/a b"),
        ("archive", "archive"),
    ] {
        let location: Location = text.parse().unwrap();
        assert_eq!(location.to_string(), shown);
        assert_eq!(shown.parse(), Ok(location));
    }
    let (folder, name) = "s3://moon/a/b?region=auto".parse::<Location>().unwrap().split_name().unwrap();
    assert_eq!((&*folder.to_string(), &*name), ("s3://moon/a?region=auto", "b"));
    assert_eq!("s3://moon/".parse::<Location>().unwrap().split_name(), None);
}

#[test]
fn a_refused_location_is_not_repeated() {
    for text in [
        "",
        "s3://",
        "s3:/moon",
        "gs://hunter2",
        "s3://key:hunter2@moon/a",
        "s3://key:hunter2/more@moon/a",
        "s3://moon:9000/hunter2",
        "s3://moon/../hunter2",
        "s3://moon?secret=hunter2",
        "s3://moon?region=hunter2.example",
        "s3://moon?endpoint=https://key:hunter2@localhost",
        "s3://moon?endpoint=hunter2:9000",
        "https://key:hunter2@localhost/moon",
        "file://hunter2/a",
    ] {
        let error = text.parse::<Location>().unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_directory_lists_only_whole_objects() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&Location::Directory(folder.path().join("new"))).unwrap();
    assert_eq!(names(&bucket, ""), [""; 0]);
    let large = vec![7; 3 << 20];
    let mut uploads = [(); 3].map(|()| bucket.upload("a/log/1").unwrap());
    for upload in &mut uploads {
        large.chunks(700_000).for_each(|chunk| upload.write_all(chunk).unwrap());
    }
    bucket.put("ab", b"").unwrap();
    bucket.put("a/base/1", b"base").unwrap();
    assert_eq!(names(&bucket, ""), ["a/base/1", "ab"]);
    let [first, second, dropped] = uploads;
    drop(dropped);
    first.finish().unwrap();
    second.finish().unwrap();
    assert!(read(&bucket, "a/log/1").unwrap() == large);
    assert_eq!(names(&bucket, "a"), ["a/base/1", "a/log/1", "ab"]);
    assert_eq!(bucket.list("a/b").unwrap(), [Object { name: "a/base/1".to_owned(), bytes: 4 }]);
    let after = |after, limit| {
        Vec::from_iter(bucket.list_after("a", after, limit).unwrap().into_iter().map(|it| it.name))
    };
    assert_eq!([after("a/base/1", 9), after("a/log/0", 1)], [vec!["a/log/1", "ab"], vec!["a/log/1"]]);
    assert_eq!(folder.path().join("new/.parts").read_dir().unwrap().count(), 0);
    bucket.delete("ab").unwrap();
    bucket.delete("ab").unwrap();
    assert!(bucket.get("ab").err().unwrap().is_not_found());
    assert!(bucket.put("../outside", b"").is_err() && bucket.list("../").is_err());
}

#[test]
fn a_put_removes_the_part_files_of_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket::open(&Location::Directory(folder.path().to_owned())).unwrap();
    let running = bucket.upload("running").unwrap();
    let left = folder.path().join(".parts/left");
    let file = std::fs::File::create(&left).unwrap();
    file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_secs(7200)).unwrap();
    bucket.put("next", b"").unwrap();
    assert!(!left.exists());
    running.finish().unwrap();
}

#[test]
fn a_directory_that_needs_its_parent_does_not_create_it() {
    let folder = tempfile::tempdir().unwrap();
    let share = folder.path().join("share");
    let bucket = Bucket::open(&Location::Directory(share.join("moon"))).unwrap().needing_parent();
    let error = bucket.put("a/1", b"").unwrap_err().to_string();
    assert!(error.contains(&format!("{} does not exist", share.display())), "{error}");
    std::fs::create_dir(&share).unwrap();
    let running = bucket.upload("a/1").unwrap();
    std::fs::remove_dir_all(&share).unwrap();
    assert!(running.finish().is_err() && !share.exists());
}

#[test]
fn the_buffer_of_an_upload_counts_in_the_budget() {
    let folder = tempfile::tempdir().unwrap();
    let budget = Arc::default();
    let bucket = Bucket::open(&Location::Directory(folder.path().to_owned())).unwrap().counted_in(&budget);
    let mut upload = bucket.upload("a").unwrap();
    upload.write_all(&vec![0; 512 << 10]).unwrap();
    assert_eq!(budget.part(Part::Archive), 512 << 10);
    upload.finish().unwrap();
    assert_eq!(budget.used(), 0);
}
