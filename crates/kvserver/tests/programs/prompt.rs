//! `kvctl prompt` on a terminal, which `script` of util-linux provides.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

use super::*;

/// A prompt whose home directory is that of its place.
struct Terminal {
    script: Guard,
    /// The output since the last keys.
    screen: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    fn open(fixture: &Fixture) -> Terminal {
        let mut command = Command::new("script");
        command.args(["-qec", r#"stty cols 80 rows 24; exec "$KVCTL" -f "$CONF" prompt"#, "/dev/null"]);
        command.env("KVCTL", kvctl_path()).env("CONF", fixture.conf());
        command.env("HOME", fixture.folder.path()).env("TERM", "xterm").env("SHELL", "/bin/sh");
        let mut script = Guard::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut output = script.0.stdout.take().unwrap();
        let screen = Arc::<Mutex<Vec<u8>>>::default();
        let shown = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(read @ 1..) = output.read(&mut bytes) {
                shown.lock().unwrap().extend(&bytes[..read]);
            }
        });
        let mut terminal = Terminal { script, screen };
        terminal.wait_for_prompt_after("");
        terminal
    }

    fn send(&mut self, keys: impl AsRef<[u8]>) {
        self.screen.lock().unwrap().clear();
        self.script.0.stdin.as_mut().unwrap().write_all(keys.as_ref()).unwrap();
    }

    /// Sends keys, and waits for `output` and the next prompt.
    #[track_caller]
    fn press(&mut self, keys: impl AsRef<[u8]>, output: &str) {
        self.send(keys);
        self.wait_for_prompt_after(output);
    }

    fn screen(&self) -> String {
        String::from_utf8_lossy(&self.screen.lock().unwrap()).into_owned()
    }

    #[track_caller]
    fn wait_for_prompt_after(&mut self, output: &str) {
        wait_until(&format!("{output:?} and a prompt"), || {
            self.screen().split_once(output).is_some_and(|(_, rest)| rest.contains("kvctl> "))
        });
    }
}

fn start() -> (Fixture, Guard) {
    let fixture = Fixture::new(1, "");
    let node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    (fixture, node)
}

#[test]
fn keys_edit_and_complete_the_line() {
    let (fixture, _node) = start();
    let mut terminal = Terminal::open(&fixture);
    for (keys, value) in [
        ("put k abc\x1b[D\x1b[D\x7fx", "xbc"),
        ("xput k ét\x01\x1b[3~\x05!", "ét!"),
        ("put k one two\x17\x17键值", "键值"),
        ("put k one two\x1b[1~\x1b[C\x0but k cut", "cut"),
        ("one two\x1b[D\x15put k \x05h", "oh"),
        ("put k ne\x1b[A\x1b[A\x1b[B\x1b[B\x05w", "new"),
        ("pu\tk completed", "completed"),
    ] {
        terminal.press(format!("{keys}\r"), "\nOK\r\n");
        assert_eq!(text(&fixture.kvctl(&["get", "k"])), format!("{value}\n"), "{keys:?}");
    }
    terminal.press("p\t", "persist");
    terminal.press("ut k interrupted\x03", "\n");
    terminal.press(b"put k \xff", "not UTF-8");
    terminal.press("put other pasted\rget k\rget other\r", "\npasted\r\n");
    assert_eq!(text(&fixture.kvctl(&["get", "k"])), "completed\n");
    terminal.send("\x04");
    assert!(terminal.script.wait_for_end().success());
}

#[test]
fn the_history_is_private_and_has_no_line_that_begins_with_a_blank() {
    let (fixture, _node) = start();
    let file = fixture.folder.path().join(".kvctl_history");
    let mut terminal = Terminal::open(&fixture);
    for line in ["put a first\r", " put password hunter2\r", "put a first\r"] {
        terminal.press(line, "\nOK\r\n");
    }
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "put a first\n");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let gets = |range: std::ops::Range<u32>| range.map(|key| format!("get {key}\n")).collect::<String>();
    std::fs::write(&file, gets(0..1000) + "get a\nget b\n").unwrap();
    Terminal::open(&fixture).press("\x1b[A\x1b[A\r", "\nfirst\r\n");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), gets(3..1000) + "get a\nget b\nget a\n");
}

#[test]
fn a_terminal_gets_data_quoted_and_a_pipe_gets_it_escaped() {
    let (fixture, _node) = start();
    fixture.kvctl(&["put", "k\ney", "\x1b[2J"]);
    assert_eq!(text(&fixture.kvctl(&["scan", "k"])), "k\\ney\t\\x1b[2J\n");
    let mut terminal = Terminal::open(&fixture);
    terminal.press("SCAN k\r", "\n\"k\\ney\"\t\"\\x1b[2J\"\r\n");
    terminal.press("get \"k\\ney\"\r", "\n\"\\x1b[2J\"\r\n");
    terminal.press("cas \"k\\ney\" a b\r", "the value is \"\\x1b[2J\"\r\n");
    terminal.press("get \"\\x07\"\r", "no such key: \"\\x07\"\r\n");
    terminal.press("ttl ready\r", "\nThe key has no expiry.\r\n");
}

#[test]
fn tables_fit_the_terminal_and_keys_stop_a_command_but_not_the_prompt() {
    let (fixture, _node) = start();
    let mut terminal = Terminal::open(&fixture);
    terminal.press("status\r", "too narrow for: state hash");
    let screen = terminal.screen();
    let table: Vec<&str> = screen.lines().filter(|line| line.contains("leader")).collect();
    assert!(table.len() == 2 && table.iter().all(|line| line.len() <= 80), "{screen}");
    for (command, output, key) in [
        ("top --interval 1ms\r", "requests/s", "q"),
        ("top --interval 1ms\r", "requests/s", "\x03"),
        ("watch k\r", "watching from", "\x03"),
    ] {
        terminal.send(command);
        wait_until(output, || terminal.screen().contains(output));
        terminal.press(key, "");
        terminal.press("get ready\r", "\nyes\r\n");
    }
}
