//! Creates an SVG plot of latency against throughput.

use super::args::{LoadArgs, value_name};
use crate::output::pluralize;
use std::fmt::{self, Write};
use zabkeeper_load::Measurement;

/// The size of the image, and the edges of the plotting area, in pixels.
const IMAGE_WIDTH_PX: f64 = 800.0;
const IMAGE_HEIGHT_PX: f64 = 500.0;
const PLOT_LEFT_PX: f64 = 80.0;
const PLOT_RIGHT_PX: f64 = 680.0;
const PLOT_TOP_PX: f64 = 60.0;
const PLOT_BOTTOM_PX: f64 = 430.0;
/// A line of the plot.
struct Series {
    percentile: f64,
    name: &'static str,
    colour: &'static str,
}

const SERIES: [Series; 3] = [
    Series { percentile: 50.0, name: "p50", colour: "#0072b2" },
    Series { percentile: 99.0, name: "p99", colour: "#d55e00" },
    Series { percentile: 99.9, name: "p99.9", colour: "#7f3c8d" },
];

/// Creates the plot. The y axis is logarithmic, so that latencies of a millisecond and of a second
/// are both visible.
pub(super) fn render_svg(load: &LoadArgs, measurements: &[Measurement]) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = draw_chart(&mut out, load, measurements);
    out
}

/// Converts measured values to positions in the plot.
struct Scale {
    /// The right end of the x axis, in requests per second.
    max_requests_per_second: f64,
    /// The y axis begins at `10^min_log10_micros` microseconds, and ends at `10^max_log10_micros`
    /// microseconds.
    min_log10_micros: i32,
    max_log10_micros: i32,
}

impl Scale {
    #[allow(clippy::cast_possible_truncation, reason = "logarithms of 64 bit numbers")]
    fn fit(measurements: &[Measurement]) -> Self {
        let max_rate = measurements.iter().map(Measurement::ops_per_second).fold(1.0, f64::max);
        let latencies = || measurements.iter().flat_map(latency_percentiles_micros);
        let min_exponent = latencies().fold(f64::MAX, f64::min).clamp(1.0, 1e6).log10().floor();
        let max_exponent = latencies().fold(10.0, f64::max).log10().ceil();
        let min_exponent = min_exponent as i32;
        let max_exponent = max_exponent as i32;
        Self {
            max_requests_per_second: max_rate * 1.05,
            min_log10_micros: min_exponent.min(max_exponent - 1),
            max_log10_micros: max_exponent,
        }
    }

    fn rate_to_x(&self, per_second: f64) -> f64 {
        PLOT_LEFT_PX + (PLOT_RIGHT_PX - PLOT_LEFT_PX) * per_second / self.max_requests_per_second
    }

    fn latency_to_y(&self, micros: f64) -> f64 {
        let fraction = (micros.max(1.0).log10() - f64::from(self.min_log10_micros))
            / f64::from(self.max_log10_micros - self.min_log10_micros);
        PLOT_BOTTOM_PX - (PLOT_BOTTOM_PX - PLOT_TOP_PX) * fraction
    }
}

/// The latency percentiles of a measurement in microseconds, in the order of [`SERIES`].
/// Empty if no request succeeded.
#[allow(clippy::cast_precision_loss, reason = "for a picture")]
fn latency_percentiles_micros(measurement: &Measurement) -> Vec<f64> {
    let histogram = measurement.stats.combined_histogram();
    if histogram.is_empty() {
        return Vec::new();
    }
    SERIES.iter().map(|series| histogram.value_at_percentile(series.percentile) as f64).collect()
}

fn draw_chart(out: &mut String, load: &LoadArgs, measurements: &[Measurement]) -> fmt::Result {
    let scale = Scale::fit(measurements);
    let width = IMAGE_WIDTH_PX;
    let height = IMAGE_HEIGHT_PX;
    writeln!(
        out,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         width=\"{width}\" height=\"{height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"{PLOT_LEFT_PX}\" y=\"24\" font-size=\"16\">zabkeeper: latency against throughput</text>\n\
         <text x=\"{PLOT_LEFT_PX}\" y=\"44\" fill=\"#555\">{}</text>",
        subtitle(load, measurements)
    )?;
    draw_axes(out, &scale)?;
    for (index, Series { colour, .. }) in SERIES.iter().enumerate() {
        draw_series(out, &scale, measurements, index, colour)?;
    }
    // The legend starts with the highest percentile, because its line is at the top of the plot.
    let mut y = PLOT_TOP_PX + 16.0;
    for Series { name, colour, .. } in SERIES.iter().rev() {
        writeln!(
            out,
            "<text x=\"{}\" y=\"{y}\" fill=\"{colour}\">{name}</text>",
            PLOT_RIGHT_PX + 12.0
        )?;
        y += 18.0;
    }
    draw_labels(out, &scale, measurements)?;
    writeln!(out, "</svg>")
}

fn subtitle(load: &LoadArgs, measurements: &[Measurement]) -> String {
    let legend =
        match measurements.first().and_then(|measurement| measurement.target_requests_per_second) {
            Some(_) => "points: requests a second that were due",
            None => "points: connections",
        };
    format!(
        "{}, {} of {} bytes, {} outstanding each; {legend}",
        value_name(load.load),
        pluralize(load.keys, "key"),
        load.value_size,
        load.outstanding
    )
}

/// Draws the grid, with numbers and titles.
fn draw_axes(out: &mut String, scale: &Scale) -> fmt::Result {
    for power in scale.min_log10_micros..=scale.max_log10_micros {
        let micros = 10_f64.powi(power);
        let y = scale.latency_to_y(micros);
        let ms = micros / 1e3;
        draw_grid_line(out, (PLOT_LEFT_PX, y), (PLOT_RIGHT_PX, y))?;
        writeln!(
            out,
            "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{ms} ms</text>",
            PLOT_LEFT_PX - 8.0,
            y + 4.0
        )?;
    }
    let step = tick_interval(scale.max_requests_per_second);
    let mut rate = 0.0;
    while rate <= scale.max_requests_per_second {
        let x = scale.rate_to_x(rate);
        draw_grid_line(out, (x, PLOT_TOP_PX), (x, PLOT_BOTTOM_PX))?;
        writeln!(
            out,
            "<text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{rate:.0}</text>",
            PLOT_BOTTOM_PX + 18.0
        )?;
        rate += step;
    }
    writeln!(
        out,
        "<text x=\"{}\" y=\"{}\" text-anchor=\"middle\">requests done a second</text>",
        f64::midpoint(PLOT_LEFT_PX, PLOT_RIGHT_PX),
        PLOT_BOTTOM_PX + 42.0
    )
}

fn draw_grid_line(out: &mut String, from: (f64, f64), to: (f64, f64)) -> fmt::Result {
    writeln!(
        out,
        "<path d=\"M{:.1} {:.1}L{:.1} {:.1}\" stroke=\"#ddd\"/>",
        from.0, from.1, to.0, to.1
    )
}

/// The distance between the marks on an axis that ends at `max`. It is 1, 2 or 5 times a power of
/// ten, and at least an eighth of `max`.
fn tick_interval(max: f64) -> f64 {
    let power = 10_f64.powf((max / 8.0).max(1.0).log10().floor());
    let steps = [power, power * 2.0, power * 5.0];
    steps.into_iter().find(|step| max / step <= 8.0).unwrap_or(power * 10.0)
}

fn draw_series(
    out: &mut String,
    scale: &Scale,
    measurements: &[Measurement],
    index: usize,
    colour: &str,
) -> fmt::Result {
    let mut path = String::new();
    for measurement in measurements {
        if let Some(&micros) = latency_percentiles_micros(measurement).get(index) {
            let x = scale.rate_to_x(measurement.ops_per_second());
            let y = scale.latency_to_y(micros);
            let path_command = if path.is_empty() { 'M' } else { 'L' };
            write!(path, "{path_command}{x:.1} {y:.1}")?;
            writeln!(out, "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>")?;
        }
    }
    writeln!(out, "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>")
}

/// Labels each measurement in the plot with its rate or its number of connections.
fn draw_labels(out: &mut String, scale: &Scale, measurements: &[Measurement]) -> fmt::Result {
    for measurement in measurements {
        if let Some(micros) = latency_percentiles_micros(measurement).first() {
            let x = scale.rate_to_x(measurement.ops_per_second());
            let y = scale.latency_to_y(*micros) + 18.0;
            let label = measurement.target_requests_per_second.unwrap_or(measurement.connections);
            writeln!(
                out,
                "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"middle\" font-size=\"11\" \
                 fill=\"#555\">{label}</text>"
            )?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_has_at_most_eight_round_ticks() {
        for (max, expected) in [(1.0, 1.0), (8.0, 1.0), (9.0, 2.0), (30_000.0, 5_000.0)] {
            assert_eq!(tick_interval(max), expected, "{max}");
        }
        for max in [3.0, 77.0, 12_345.0, 999_999.0, 1e7] {
            assert!(max / tick_interval(max) <= 8.0, "{max}");
        }
    }

    #[test]
    fn the_chart_shows_latency_by_throughput() {
        let scale =
            Scale { max_requests_per_second: 100.0, min_log10_micros: 2, max_log10_micros: 5 };
        assert_eq!((scale.rate_to_x(0.0), scale.rate_to_x(100.0)), (PLOT_LEFT_PX, PLOT_RIGHT_PX));
        assert_eq!(
            (scale.latency_to_y(100.0), scale.latency_to_y(100_000.0)),
            (PLOT_BOTTOM_PX, PLOT_TOP_PX)
        );
        assert!(scale.latency_to_y(1000.0) > scale.latency_to_y(2000.0));
    }
}
