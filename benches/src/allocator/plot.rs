//! SVG plots for the docs.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;

/// One series of a plot.
pub struct Line {
    pub name: String,
    pub points: Vec<(f64, f64)>,
}

const SIZE: (u32, u32) = (880, 420);
const COLORS: [RGBColor; 6] = [
    RGBColor(0x1f, 0x77, 0xb4),
    RGBColor(0xd6, 0x27, 0x28),
    RGBColor(0x2c, 0xa0, 0x2c),
    RGBColor(0xff, 0x7f, 0x0e),
    RGBColor(0x94, 0x67, 0xbd),
    RGBColor(0x7f, 0x7f, 0x7f),
];

/// Returns the path of `benches/plots/NAME`, independent of the working directory.
pub fn docs_path(name: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/plots")).join(name)
}

/// Draws a plot with logarithmic axes and a marker at each point.
pub fn log_log(file: &str, title: &str, labels: (&str, &str), lines: &[Line]) -> Result<()> {
    let x = span(lines, |point| point.0);
    let y = span(lines, |point| point.1);
    draw(
        file,
        title,
        labels,
        lines,
        (x.0..x.1).log_scale(),
        (y.0 / 2.0..y.1 * 2.0).log_scale(),
        true,
    )
}

/// Draws a plot with linear axes that start at zero.
pub fn linear(file: &str, title: &str, labels: (&str, &str), lines: &[Line]) -> Result<()> {
    let x = span(lines, |point| point.0);
    let y = span(lines, |point| point.1);
    draw(file, title, labels, lines, 0.0..x.1, 0.0..y.1 * 1.05, false)
}

fn span(lines: &[Line], coordinate: impl Fn(&(f64, f64)) -> f64) -> (f64, f64) {
    let values = || lines.iter().flat_map(|line| &line.points).map(&coordinate);
    (values().fold(f64::INFINITY, f64::min), values().fold(f64::NEG_INFINITY, f64::max))
}

fn draw<X, Y>(
    file: &str,
    title: &str,
    (x_label, y_label): (&str, &str),
    lines: &[Line],
    x: X,
    y: Y,
    has_markers: bool,
) -> Result<()>
where
    X: AsRangedCoord<Value = f64>,
    Y: AsRangedCoord<Value = f64>,
    X::CoordDescType: ValueFormatter<f64>,
    Y::CoordDescType: ValueFormatter<f64>,
{
    let path = docs_path(file);
    let draw_error = |error: &dyn std::fmt::Display| anyhow!("cannot draw {file}: {error}");
    let area = SVGBackend::new(&path, SIZE).into_drawing_area();
    area.fill(&WHITE).map_err(|error| draw_error(&error))?;

    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(40)
        .y_label_area_size(64)
        .build_cartesian_2d(x, y)
        .map_err(|error| draw_error(&error))?;
    let mut mesh = chart.configure_mesh();
    mesh.x_desc(x_label).y_desc(y_label).light_line_style(TRANSPARENT);
    mesh.draw().map_err(|error| draw_error(&error))?;

    for (line, color) in lines.iter().zip(COLORS.iter().cycle()) {
        let series = LineSeries::new(line.points.iter().copied(), color.stroke_width(2));
        let series = if has_markers { series.point_size(3) } else { series };
        let annotation = chart.draw_series(series).map_err(|error| draw_error(&error))?;
        let key = move |(x, y)| PathElement::new(vec![(x, y), (x + 18, y)], color.stroke_width(3));
        annotation.label(&line.name).legend(key);
    }

    let mut legend = chart.configure_series_labels();
    legend
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .label_font(("sans-serif", 13));
    legend.position(SeriesLabelPosition::UpperLeft).draw().map_err(|error| draw_error(&error))?;

    area.present().with_context(|| format!("cannot write {}", path.display()))
}
