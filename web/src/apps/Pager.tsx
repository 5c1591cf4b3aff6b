import { ChevronLeft, ChevronRight } from "lucide-react";
import { IconButton } from "../components/Button";
import { formatNumber } from "../format";
import { PAGE_SIZE } from "./api";

interface PagerProps {
  first: number;
  total: number;
  onChange: (first: number) => void;
}

/** Moves through a list by pages. Shows nothing if the whole list is visible. */
export function Pager({ first, total, onChange }: PagerProps) {
  if (first === 0 && total <= PAGE_SIZE) return null;
  const end = Math.min(first + PAGE_SIZE, total);
  return (
    <div className="pager row muted">
      {formatNumber(first + 1)}–{formatNumber(end)} of {formatNumber(total)}
      <IconButton
        icon={ChevronLeft}
        label="Previous page"
        disabled={first === 0}
        onClick={() => onChange(Math.max(first - PAGE_SIZE, 0))}
      />
      <IconButton
        icon={ChevronRight}
        label="Next page"
        disabled={end === total}
        onClick={() => onChange(end)}
      />
    </div>
  );
}
