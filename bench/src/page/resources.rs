//! The section about the machine during the whole test: processors, memory and disks over time, and
//! for each step.
//!
//! A sample is a line with the time in seconds, the busy and the idle time of all processors in
//! ticks, the whole and the available memory in KiB, the KiB written to disks, and the TCP sockets.

use super::Section;
use super::chart::{Line, Plot, Scale};
use super::html::table;
use super::results::Results;
use crate::contest::table::Figure;

/// The state of the machine at one time. Counters begin with the machine.
#[derive(Clone, Copy, Debug)]
struct Sample {
    time: f64,
    busy: f64,
    idle: f64,
    memory: f64,
    available: f64,
    written: f64,
    sockets: f64,
}

impl Sample {
    fn read(line: &str) -> Option<Sample> {
        let mut numbers = line.split(' ').map(|word| word.parse::<f64>().ok());
        let mut next = || numbers.next().flatten();
        Some(Sample {
            time: next()?,
            busy: next()?,
            idle: next()?,
            memory: next()?,
            available: next()?,
            written: next()?,
            sockets: next()?,
        })
    }

    /// The share of the processors' time since an earlier sample that was used, in percent.
    fn busy_since(&self, earlier: &Sample) -> f64 {
        let (busy, idle) = (self.busy - earlier.busy, self.idle - earlier.idle);
        busy * 100.0 / (busy + idle).max(1.0)
    }

    fn used_gigabytes(&self) -> f64 {
        (self.memory - self.available) * 1024.0 / 1e9
    }

    fn megabytes_since(&self, earlier: &Sample) -> f64 {
        (self.written - earlier.written) * 1024.0 / 1e6
    }
}

pub(super) fn section(results: &Results) -> Section {
    let samples: Vec<Sample> = results.text("samples").lines().filter_map(Sample::read).collect();
    let steps: Vec<(String, f64, f64)> = results
        .lines("steps")
        .iter()
        .filter_map(|line| {
            let mut words = line.split(' ');
            Some((words.next()?.to_owned(), words.next()?.parse().ok()?, words.next()?.parse().ok()?))
        })
        .collect();
    let body = match (samples.first(), samples.last()) {
        (Some(first), Some(last)) if first.time < last.time => {
            let length = last.time - first.time;
            let plots = plots(&samples, &steps, first.time, length);
            format!("<div class=\"plots\">{plots}</div>\n{}", of_steps(&samples, &steps))
        }
        _ => String::new(),
    };
    Section {
        name: "resources",
        title: "System resources",
        method: "The whole machine while the tests ran, with a sample each second. The shades in the plots are the \
                 steps of the table.",
        headlines: Vec::new(),
        body,
    }
}

fn plots(samples: &[Sample], steps: &[(String, f64, f64)], start: f64, length: f64) -> String {
    let place = |time: f64| ((time - start) / length).clamp(0.0, 1.0);
    let bands = steps.iter().map(|(name, from, to)| (place(*from), place(*to), name.clone()));
    let bands: Vec<_> = bands.collect();
    let between = |figure: &dyn Fn(&Sample, &Sample) -> f64| -> Vec<(f64, f64)> {
        samples.windows(2).map(|pair| (place(pair[1].time), figure(&pair[0], &pair[1]))).collect()
    };
    let speed = |earlier: &Sample, later: &Sample| {
        later.megabytes_since(earlier) / (later.time - earlier.time).max(0.001)
    };
    let kinds = [
        ("CPU, % busy", between(&|earlier, later| later.busy_since(earlier))),
        ("Memory in use, GB", samples.iter().map(|one| (place(one.time), one.used_gigabytes())).collect()),
        ("Written to disks, MB/s", between(&speed)),
    ];
    let plots = kinds.into_iter().enumerate().map(|(series, (title, points))| {
        let line = Line { name: title.to_owned(), series, points, has_marks: false };
        let (title, scale) = (title.to_owned(), Scale::Linear);
        Plot { title, scale, ticks: ticks(length), bands: bands.clone(), lines: vec![line] }.draw()
    });
    plots.collect()
}

/// The labels of a time axis of `length` seconds: at most six, at round distances.
fn ticks(length: f64) -> Vec<(f64, String)> {
    let distances = [1.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0];
    let distance = distances.into_iter().find(|distance| length / distance < 6.0).unwrap_or(3600.0);
    let times = (0..6).map(|number| f64::from(number) * distance).filter(|time| *time <= length);
    let text = |time: f64| if distance < 60.0 { format!("{time} s") } else { format!("{} min", time / 60.0) };
    times.map(|time| (time / length, text(time))).collect()
}

fn of_steps(samples: &[Sample], steps: &[(String, f64, f64)]) -> String {
    let rows = steps.iter().map(|(name, from, to)| {
        let during: Vec<&Sample> =
            samples.iter().filter(|sample| sample.time >= *from && sample.time <= *to).collect();
        let most = |figure: fn(&Sample) -> f64| {
            let values = during.iter().map(|sample| figure(sample));
            values.reduce(f64::max).map_or("-".to_owned(), |most| Figure(most).to_string())
        };
        let between = |figure: fn(&Sample, &Sample) -> f64| match during[..] {
            [first, .., last] => Figure(figure(last, first)).to_string(),
            _ => "-".to_owned(),
        };
        [
            name.clone(),
            format!("{:.0}", to - from),
            between(Sample::busy_since),
            most(Sample::used_gigabytes),
            between(Sample::megabytes_since),
            most(|sample| sample.sockets),
        ]
    });
    let head = ["step", "seconds", "CPU, % busy", "most memory, GB", "written, MB", "most TCP sockets"];
    table(head, &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_shows_the_difference_to_an_earlier_one() {
        let earlier = Sample::read("100.5 1000 5000 2000000 1500000 0 9").expect("it is a sample");
        let later = Sample::read("101.5 1150 5050 2000000 1000000 2000 12").expect("it is a sample");
        assert_eq!((later.busy_since(&earlier), later.used_gigabytes()), (75.0, 1.024));
        assert_eq!(later.megabytes_since(&earlier), 2.048);
        assert!(Sample::read("100.5 1000 5000").is_none() && Sample::read("").is_none());
    }

    #[test]
    fn times_have_round_distances_and_fit_under_a_plot() {
        let texts = |length: f64| ticks(length).into_iter().map(|(_, text)| text).collect::<Vec<_>>();
        assert_eq!(texts(44.0), ["0 s", "10 s", "20 s", "30 s", "40 s"]);
        assert_eq!(texts(420.0), ["0 min", "2 min", "4 min", "6 min"]);
    }
}
