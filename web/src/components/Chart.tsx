import { type PointerEvent, useState } from "react";
import { formatDuration } from "../format";
import type { Tone } from "./Badge";
import "./Chart.css";

/** Part of the height that the largest value reaches. */
const PEAK_HEIGHT = 0.92;

type Line = [x: number, y: number][];

interface Series<Point> {
  /** Follows the value, as in "3 KiB/s in". */
  label?: string;
  /** Null leaves a gap. */
  value: (point: Point) => number | null;
}

interface ChartProps<Point> {
  title: string;
  /** Oldest first. */
  points: Point[];
  series: Series<Point>[];
  format: (value: number) => string;
  /** Drawn as a dashed line. */
  limit?: number;
  note?: string;
  tone?: Tone;
}

/** A time series with its latest value, or with the value under the pointer. */
export function Chart<Point extends { time: number }>({
  title,
  points,
  series,
  format,
  limit,
  note,
  tone,
}: ChartProps<Point>) {
  const [pointerX, setPointerX] = useState<number>();
  const start = points[0]?.time ?? 0;
  const duration = (points.at(-1)?.time ?? 0) - start;
  const rounded = duration < 60 ? duration : Math.round(duration / 60) * 60;
  const peak = Math.max(
    0,
    ...series.flatMap(({ value }) => points.map((point) => value(point) ?? 0)),
  );
  // Coordinates are percentages of the plot's size.
  const x = (point: Point) => (100 * (point.time - start)) / (duration || 1);
  const y = (value: number) =>
    100 - (100 * PEAK_HEIGHT * value) / (Math.max(peak, limit ?? 0) || 1);
  const pointed = pointerX === undefined ? undefined : points.find((point) => x(point) >= pointerX);
  const shown = pointed ?? points.at(-1);
  const show = (value: number | null) => (value === null ? "–" : format(value));

  /** Returns the runs of consecutive points that have a value. */
  function linesOf({ value }: Series<Point>): Line[] {
    const lines: Line[] = [[]];
    for (const point of points) {
      const amount = value(point);
      if (amount === null) lines.push([]);
      else lines.at(-1)?.push([x(point), y(amount)]);
    }
    return lines.filter((line) => line.length > 0);
  }

  function onPointerMove({ currentTarget, clientX }: PointerEvent) {
    const { left, width } = currentTarget.getBoundingClientRect();
    setPointerX((100 * (clientX - left)) / width);
  }

  return (
    <figure className="card chart" data-tone={tone}>
      <figcaption>
        <strong>{title}</strong>
        <span className="muted truncate">{note}</span>
      </figcaption>
      <div className="chart-values">
        {series.map(({ label, value }, index) => (
          <span key={index}>
            <span className="figure">{shown ? show(value(shown)) : "–"}</span>{" "}
            <span className="muted">{label}</span>
          </span>
        ))}
      </div>
      <svg
        viewBox="0 0 100 100"
        preserveAspectRatio="none"
        aria-hidden
        onPointerMove={onPointerMove}
        onPointerLeave={() => setPointerX(undefined)}
      >
        {duration > 0 &&
          series.map(linesOf).map((lines, index) => (
            <g key={index}>
              {lines.map((line, part) => (
                <Area key={part} line={line} />
              ))}
            </g>
          ))}
        {limit ? <path className="chart-limit" d={`M0,${y(limit)} H100`} /> : null}
        {pointed && <path d={`M${x(pointed)},0 V100`} />}
      </svg>
      <div className="chart-axis">
        <span>{duration > 0 ? `Last ${formatDuration(rounded)}` : "No history yet"}</span>
        <span>
          {pointed ? new Date(pointed.time * 1000).toLocaleTimeString() : `Peak ${format(peak)}`}
        </span>
      </div>
    </figure>
  );
}

function Area({ line }: { line: Line }) {
  return (
    <>
      <polygon points={`${line[0]?.[0]},100 ${line} ${line.at(-1)?.[0]},100`} />
      {/* The repeated first point makes a single value visible as a dot. */}
      <polyline points={`${line[0]} ${line}`} strokeWidth={line.length > 1 ? 1.5 : 4} />
    </>
  );
}
