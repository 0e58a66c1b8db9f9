//! Random requests for any row, made from the line of its arguments. They use few keys and fields.

use kv_protocol::command::Call;
use kv_values::rdb::payload;
use kv_values::value::Value;

use super::{Argument, Kind, parse};

/// Returns a number below its argument.
pub(crate) type Dice<'a> = &'a mut dyn FnMut(usize) -> usize;

/// Returns a request for the row with this name, group and line, at `time`.
pub(crate) fn request([name, group, line]: [&'static str; 3], time: u64, dice: Dice<'_>) -> Call {
    let mut example = Example { words: name.split('|').map(String::from).collect(), group, time, dice };
    parse(line).iter().for_each(|argument| example.add(argument));
    let bytes = |word: String| {
        if word == "serialized-value" {
            payload::write(&Value::String("v".into()), &|| ()).into()
        } else {
            word.into()
        }
    };
    Call { database: 0, words: example.words.into_iter().map(bytes).collect() }
}

struct Example<'a> {
    words: Vec<String>,
    group: &'static str,
    time: u64,
    dice: Dice<'a>,
}

impl Example<'_> {
    fn add(&mut self, argument: &Argument) {
        if argument.optional && (self.dice)(4) > 0 {
            return;
        }
        for _ in 0..1 + usize::from(argument.multiple && (self.dice)(4) == 0) {
            self.words.extend(argument.token.map(String::from));
            match &argument.kind {
                Kind::Token => {}
                Kind::Value => {
                    let word = self.value(&argument.name);
                    self.words.push(word);
                }
                Kind::OneOf(parts) => {
                    let chosen = (self.dice)(parts.len());
                    self.add(&parts[chosen]);
                }
                Kind::Block(parts) => parts.iter().for_each(|part| self.add(part)),
            }
        }
    }

    fn value(&mut self, name: &str) -> String {
        match name {
            "numkeys" | "numfields" | "numids" | "seconds" => "1".into(),
            _ if name.ends_with("key") || name == "source" || name == "destination" => {
                let group = if self.group == "generic" {
                    self.one_of("hash list set sorted-set stream string")
                } else {
                    self.group.into()
                };
                group + &self.one_of("0 0 0 1")
            }
            "milliseconds" => (1 + (self.dice)(20)).to_string(),
            "unix-time-milliseconds" => (self.time + (self.dice)(20) as u64).to_string(),
            "unix-time-seconds" => (self.time / 1000 + 1).to_string(),
            "id" => self.one_of("* * > 0 $ 1-1"),
            "min" | "max" if self.words[0].ends_with("lex") => self.one_of("- + [2"),
            "serialized-value" => name.into(),
            "encoding" => "u8".into(),
            "command" => self.one_of("incr lpop"),
            // It makes a collection large.
            "field" | "member" | "element" if (self.dice)(12) == 0 => "x".repeat(70),
            _ => self.one_of("0 0 1 1 2 3 -1"),
        }
    }

    fn one_of(&mut self, words: &str) -> String {
        let words: Vec<_> = words.split(' ').collect();
        words[(self.dice)(words.len())].into()
    }
}
