import { type PointerEvent, useState } from "react";
import { formatDuration } from "../format";
import "./Chart.css";

/** Part of the height that the largest value reaches. */
const PEAK_HEIGHT = 0.92;

interface Series<Point> {
  /** Follows the value, as in "3 KiB/s in". */
  label?: string;
  value: (point: Point) => number;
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
}

/** A time series with its latest value, or with the value under the pointer. */
export function Chart<Point extends { time: number }>({
  title,
  points,
  series,
  format,
  limit,
  note,
}: ChartProps<Point>) {
  const [pointerX, setPointerX] = useState<number>();
  const start = points[0]?.time ?? 0;
  const duration = (points.at(-1)?.time ?? 0) - start;
  const peak = Math.max(0, ...series.flatMap(({ value }) => points.map(value)));
  // Coordinates are percentages of the plot's size.
  const x = (point: Point) => (100 * (point.time - start)) / (duration || 1);
  const y = (value: number) =>
    100 - (100 * PEAK_HEIGHT * value) / (Math.max(peak, limit ?? 0) || 1);
  const pointed = pointerX === undefined ? undefined : points.find((point) => x(point) >= pointerX);
  const shown = pointed ?? points.at(-1);

  function onPointerMove({ currentTarget, clientX }: PointerEvent) {
    const { left, width } = currentTarget.getBoundingClientRect();
    setPointerX((100 * (clientX - left)) / width);
  }

  return (
    <figure className="card chart">
      <figcaption>
        <strong>{title}</strong>
        <span className="muted truncate">{note}</span>
      </figcaption>
      <div className="chart-values">
        {series.map(({ label, value }, index) => (
          <span key={index}>
            <span className="figure">{shown ? format(value(shown)) : "–"}</span>{" "}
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
          series.map(({ value }, index) => (
            <Area
              key={index}
              line={points.map((point) => `${x(point)},${y(value(point))}`).join(" ")}
            />
          ))}
        {limit ? <path className="chart-limit" d={`M0,${y(limit)} H100`} /> : null}
        {pointed && <path d={`M${x(pointed)},0 V100`} />}
      </svg>
      <div className="chart-axis">
        <span>{duration > 0 ? `Last ${formatDuration(duration)}` : "No history yet"}</span>
        <span>
          {pointed ? new Date(pointed.time * 1000).toLocaleTimeString() : `Peak ${format(peak)}`}
        </span>
      </div>
    </figure>
  );
}

function Area({ line }: { line: string }) {
  return (
    <g>
      <polygon points={`0,100 ${line} 100,100`} />
      <polyline points={line} />
    </g>
  );
}
