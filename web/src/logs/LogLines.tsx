import { useVirtualizer } from "@tanstack/react-virtual";
import { type UIEvent, useCallback, useLayoutEffect, useRef } from "react";
import { useStore } from "../store";
import { LogLine } from "./LogLine";
import type { LogEntry, MergedLog } from "./MergedLog";

const LINE_HEIGHT = 20;
/** Distance in pixels within which the view counts as being at an end. */
const EDGE = 2 * LINE_HEIGHT;

interface LogLinesProps {
  log: MergedLog;
  entries: LogEntry[];
  needle: string;
  wraps: boolean;
}

/** Renders the visible lines, and loads further lines when the user scrolls to an end. */
export function LogLines({ log, entries, needle, wraps }: LogLinesProps) {
  const { isFollowing, isLoading, hasOlder, hasNewer, target } = useStore(log.state);
  const viewport = useRef<HTMLDivElement>(null);
  const lastScroll = useRef({ scrollTop: 0, scrollHeight: 0 });
  const list = useVirtualizer({
    count: entries.length,
    getScrollElement: () => viewport.current,
    getItemKey: useCallback(
      (index: number) => `${entries[index]?.source.key}/${entries[index]?.line.offset}`,
      [entries],
    ),
    estimateSize: () => LINE_HEIGHT,
    // Keeps the visible lines in place when older lines are added above them.
    anchorTo: "end",
    overscan: 20,
  });
  const height = list.getTotalSize();
  const targetIndex = target ? entries.findIndex(({ line }) => (line.time ?? 0) >= target) : -1;

  useLayoutEffect(() => {
    if (isFollowing) viewport.current?.scrollTo({ top: height });
  }, [isFollowing, height, entries]);

  useLayoutEffect(() => {
    if (!isLoading && targetIndex >= 0) list.scrollToIndex(targetIndex, { align: "center" });
  }, [list, isLoading, target, targetIndex]);

  function onScroll({ currentTarget: { scrollTop, scrollHeight, clientHeight } }: UIEvent) {
    const last = lastScroll.current;
    lastScroll.current = { scrollTop, scrollHeight };
    const isAtEnd = scrollHeight - scrollTop - clientHeight < EDGE;
    // The position also decreases when lines disappear.
    const movedUp = scrollTop < last.scrollTop && scrollHeight >= last.scrollHeight && !isAtEnd;
    if (movedUp) log.setFollowing(false);
    if (isLoading) return;
    if (movedUp && scrollTop < EDGE && hasOlder) void log.loadOlder();
    if (scrollTop > last.scrollTop && isAtEnd && hasNewer) log.loadNewer();
  }

  return (
    <div
      ref={viewport}
      className="log-lines mono"
      role="log"
      aria-label="Output"
      aria-live="off"
      tabIndex={0}
      data-wraps={wraps}
      onScroll={onScroll}
    >
      <div style={{ height, lineHeight: `${LINE_HEIGHT}px` }}>
        {list.getVirtualItems().map(({ key, index, start }) => (
          <div
            key={key}
            ref={list.measureElement}
            data-index={index}
            aria-current={index === targetIndex && "time"}
            style={{ top: start }}
          >
            {entries[index] && <LogLine {...entries[index]} needle={needle} />}
          </div>
        ))}
      </div>
    </div>
  );
}
