import { ListFilter } from "lucide-react";
import "./Filters.css";

interface FilterProps<T> {
  label: string;
  value: string;
  onChange: (value: T) => void;
}

export function TextFilter({ label, value, onChange }: FilterProps<string>) {
  return (
    <label className="text-filter">
      <ListFilter />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onChange={(event) => onChange(event.target.value)}
      />
    </label>
  );
}

interface SegmentsProps<T> extends FilterProps<T> {
  options: readonly { value: T; label: string }[];
}

/** A choice between a few options, all of which are visible. */
export function Segments<T extends string>({ label, value, options, onChange }: SegmentsProps<T>) {
  return (
    <div className="segments" role="group" aria-label={label}>
      {options.map((option) => (
        <button
          key={option.value}
          type="button"
          aria-pressed={option.value === value}
          onClick={() => onChange(option.value)}
        >
          {option.label}
        </button>
      ))}
    </div>
  );
}

/** A choice between more options than {@link Segments} can show. */
export function Choice({ label, value, options, onChange }: SegmentsProps<string>) {
  return (
    <select aria-label={label} value={value} onChange={(event) => onChange(event.target.value)}>
      {options.map((option) => (
        <option key={option.value} value={option.value}>
          {option.label}
        </option>
      ))}
    </select>
  );
}
