//! Plots as inline SVG: bars that compare, and lines over a growing quantity or time.
//!
//! Horizontal positions are percentages and vertical ones pixels. So a plot takes the width of its
//! place, and its text has the same size on a phone as on a large screen.

use super::html::escape;
use crate::contest::table::{Figure, median};

/// A value with its label.
#[derive(Clone, Debug)]
pub struct Bar {
    /// The text before the value.
    pub label: String,
    /// The colour, from 0 to 3.
    pub series: usize,
    /// One value per round.
    pub runs: Vec<f64>,
}

/// Returns the median, and the lowest and highest value in parentheses if they differ.
pub fn median_and_range(runs: &[f64]) -> String {
    let Some(middle) = median(runs) else { return "-".to_owned() };
    let (low, high) = range(runs);
    if low < high {
        format!("{} ({}–{})", Figure(middle), Figure(low), Figure(high))
    } else {
        Figure(middle).to_string()
    }
}

fn range(runs: &[f64]) -> (f64, f64) {
    runs.iter().fold((f64::MAX, 0.0), |(low, high), run| (run.min(low), run.max(high)))
}

/// Draws the median of each bar, with a thin line from the lowest to the highest round.
pub fn bars(title: &str, bars: &[Bar]) -> String {
    const ROW: usize = 40;
    let bars: Vec<&Bar> = bars.iter().filter(|bar| !bar.runs.is_empty()).collect();
    let most = bars.iter().map(|bar| range(&bar.runs).1).fold(f64::MIN_POSITIVE, f64::max);
    let mut shapes = String::new();
    for (row, bar) in bars.iter().enumerate() {
        let top = row * ROW;
        let (low, high) = range(&bar.runs);
        let percent = |value: f64| value / most * 100.0;
        shapes += &format!(
            "<text y=\"{0}\">{1}</text><text class=\"end\" x=\"100%\" y=\"{0}\">{2}</text>\
             <rect class=\"s{3}\" y=\"{4}\" width=\"{5:.2}%\" height=\"12\" rx=\"2\"/>\
             <line class=\"range\" x1=\"{6:.2}%\" x2=\"{7:.2}%\" y1=\"{8}\" y2=\"{8}\"/>\n",
            top + 14,
            escape(&bar.label),
            median_and_range(&bar.runs),
            bar.series % 4,
            top + 20,
            percent(median(&bar.runs).unwrap_or(0.0)),
            percent(low),
            percent(high),
            top + 26,
        );
    }
    figure(title, bars.len() * ROW, &shapes, "")
}

/// The vertical axis of a plot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// From zero.
    Linear,
    /// From one power of ten to another. Values that are not positive are left out.
    Logarithmic,
}

/// Values that belong together.
#[derive(Clone, Debug)]
pub struct Line {
    /// The text in the legend.
    pub name: String,
    /// The colour, from 0 to 3.
    pub series: usize,
    /// Positions from 0 (left) to 1 (right), with their values.
    pub points: Vec<(f64, f64)>,
    /// Whether the points are drawn, too.
    pub has_marks: bool,
}

/// A plot of lines.
#[derive(Clone, Debug)]
pub struct Plot {
    /// The heading, with the unit of the values.
    pub title: String,
    /// The vertical axis.
    pub scale: Scale,
    /// Texts under the plot, at positions from 0 to 1.
    pub ticks: Vec<(f64, String)>,
    /// Parts of the width that are distinguished by their shade, each with its name.
    pub bands: Vec<(f64, f64, String)>,
    /// The lines.
    pub lines: Vec<Line>,
}

impl Plot {
    /// Draws it.
    pub fn draw(&self) -> String {
        const TOP: f64 = 18.0;
        const HEIGHT: f64 = 150.0;
        let has_place = |point: &&(f64, f64)| self.scale == Scale::Linear || point.1 > 0.0;
        let points = |line: &'_ Line| line.points.iter().filter(has_place).copied().collect::<Vec<_>>();
        let values = || self.lines.iter().flat_map(points).map(|(_, value)| value);
        let grid = self.scale.grid(values().fold(f64::MAX, f64::min), values().fold(0.0, f64::max));
        let (Some(low), Some(high)) = (grid.first().copied(), grid.last().copied()) else {
            return String::new();
        };
        let height = |value: f64| TOP + HEIGHT * (1.0 - self.scale.share(value, low, high));
        let mut shapes = String::new();
        for (number, (from, to, name)) in self.bands.iter().enumerate() {
            let width = (to - from) * 100.0;
            shapes += &format!(
                "<rect class=\"band{}\" x=\"{:.2}%\" y=\"{TOP}\" width=\"{width:.2}%\" height=\"{HEIGHT}\">\
                 <title>{}</title></rect>\n",
                number % 2,
                from * 100.0,
                escape(name)
            );
        }
        let mut labels = String::new();
        for value in &grid {
            let y = height(*value);
            shapes += &format!("<line class=\"grid\" x2=\"100%\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\n");
            labels += &format!("<text class=\"scale\" y=\"{:.1}\">{}</text>\n", y - 3.0, Figure(*value));
        }
        // The lines have a picture of their own, which is stretched to the width of the plot.
        shapes += &format!(
            "<svg width=\"100%\" height=\"{0}\" viewBox=\"0 0 1000 {0}\" preserveAspectRatio=\"none\">",
            TOP + HEIGHT + 2.0
        );
        for line in &self.lines {
            let point = |(x, value)| format!("{:.1},{:.1}", x * 1000.0, height(value));
            let points: Vec<String> = points(line).into_iter().map(point).collect();
            shapes += &format!("<polyline class=\"l{}\" points=\"{}\"/>", line.series % 4, points.join(" "));
        }
        shapes += "</svg>\n";
        for line in self.lines.iter().filter(|line| line.has_marks) {
            for (x, value) in points(line) {
                shapes += &format!(
                    "<circle class=\"s{}\" cx=\"{:.2}%\" cy=\"{:.1}\" r=\"4\"><title>{}: {}</title></circle>\n",
                    line.series % 4,
                    x * 100.0,
                    height(value),
                    escape(&line.name),
                    Figure(value)
                );
            }
        }
        shapes += &labels;
        for (x, text) in &self.ticks {
            let class = match x {
                x if *x < 0.05 => "",
                x if *x > 0.95 => " class=\"end\"",
                _ => " class=\"middle\"",
            };
            let y = TOP + HEIGHT + 17.0;
            shapes += &format!("<text{class} x=\"{:.2}%\" y=\"{y}\">{}</text>\n", x * 100.0, escape(text));
        }
        let names = self.lines.iter().map(|line| {
            format!("<span><i class=\"s{}\"></i>{}</span> ", line.series % 4, escape(&line.name))
        });
        // The heading names a line that is alone.
        let legend = match self.lines.len() {
            1 => String::new(),
            _ => format!("<p class=\"legend\">{}</p>", names.collect::<String>()),
        };
        figure(&self.title, (TOP + HEIGHT + 24.0) as usize, &shapes, &legend)
    }
}

impl Scale {
    /// Returns the values of the horizontal lines, from the bottom to the top of the plot.
    fn grid(self, least: f64, most: f64) -> Vec<f64> {
        if most <= 0.0 {
            return Vec::new();
        }
        match self {
            Scale::Linear => {
                let power = 10_f64.powf(most.log10().floor());
                let top = [1.0, 2.0, 4.0, 6.0, 8.0, 10.0].map(|step| step * power);
                let top = top.into_iter().find(|top| *top >= most).unwrap_or(most);
                vec![0.0, top / 2.0, top]
            }
            Scale::Logarithmic => {
                let first = least.max(f64::MIN_POSITIVE).log10().floor() as i32;
                let last = (most.log10().ceil() as i32).max(first + 1);
                (first..=last).map(|power| 10_f64.powi(power)).collect()
            }
        }
    }

    /// Returns the height of a value, as a share of the height of the plot.
    fn share(self, value: f64, low: f64, high: f64) -> f64 {
        match self {
            Scale::Linear => (value - low) / (high - low),
            Scale::Logarithmic => (value.max(low) / low).log10() / (high / low).log10(),
        }
    }
}

/// Returns a picture with its heading; `after` is HTML that follows it.
fn figure(title: &str, height: usize, shapes: &str, after: &str) -> String {
    let title = escape(title);
    format!(
        "<figure><figcaption>{title}</figcaption>\n<svg class=\"chart\" height=\"{height}\" role=\"img\" aria-label=\"{title}\">\n\
         {shapes}</svg>{after}</figure>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_bar_is_the_highest_round_and_labels_are_text() {
        let bar = |label: &str, runs: &[f64]| Bar { label: label.to_owned(), series: 1, runs: runs.to_vec() };
        let svg = bars("a < b", &[bar("<b>", &[50.0, 100.0, 75.0]), bar("none", &[]), bar("c", &[25.0])]);
        assert!(svg.contains("width=\"75.00%\"") && svg.contains("x1=\"50.00%\" x2=\"100.00%\""), "{svg}");
        assert!(svg.contains(">75 (50–100)<") && svg.contains("width=\"25.00%\""), "{svg}");
        assert!(svg.contains("a &lt; b") && svg.contains("&lt;b&gt;") && !svg.contains("none"), "{svg}");
        assert!(!bars("nothing", &[]).contains("NaN"));
    }

    #[test]
    fn an_axis_contains_all_values_and_ends_at_a_round_one() {
        assert_eq!(Scale::Linear.grid(3.0, 37.0), [0.0, 20.0, 40.0]);
        assert_eq!(Scale::Linear.grid(0.0, 100.0), [0.0, 50.0, 100.0]);
        assert_eq!(Scale::Logarithmic.grid(30.0, 2000.0), [10.0, 100.0, 1000.0, 10_000.0]);
        assert_eq!(Scale::Logarithmic.grid(100.0, 100.0), [100.0, 1000.0]);
        assert!(Scale::Linear.grid(f64::MAX, 0.0).is_empty());
    }

    #[test]
    fn a_line_goes_through_its_points() {
        let line = Line {
            name: "a&b".to_owned(),
            series: 0,
            points: vec![(0.0, 0.0), (1.0, 10.0)],
            has_marks: true,
        };
        let mut plot = Plot {
            title: "rate".to_owned(),
            scale: Scale::Linear,
            ticks: vec![(0.0, "1".to_owned()), (1.0, "10".to_owned())],
            bands: vec![(0.0, 0.5, "<first>".to_owned())],
            lines: vec![line],
        };
        let svg = plot.draw();
        assert!(svg.contains("points=\"0.0,168.0 1000.0,18.0\""), "{svg}");
        assert!(svg.contains("a&amp;b: 10") && svg.contains("&lt;first&gt;"), "{svg}");
        // A load without a finished operation has the rate 0.
        plot.scale = Scale::Logarithmic;
        let svg = plot.draw();
        assert!(
            svg.contains("points=\"1000.0,168.0\"") && svg.matches("class=\"grid\"").count() == 2,
            "{svg}"
        );
        plot.lines.clear();
        assert_eq!(plot.draw(), "", "there is nothing to draw");
    }
}
