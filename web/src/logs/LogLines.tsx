import { useVirtualizer } from "@tanstack/react-virtual";
import { type UIEvent, useCallback, useLayoutEffect, useRef } from "react";
import { useStore } from "../store";
import { LogLine } from "./LogLine";
import type { MergedLog } from "./MergedLog";

const LINE_HEIGHT = 20;
/** Distance in pixels within which the view counts as being at an end. */
const EDGE = 2 * LINE_HEIGHT;

interface LogLinesProps {
  log: MergedLog;
  /** The time to which the user has jumped. */
  target?: number;
  needle: string;
  wraps: boolean;
  onJump: (time: number) => void;
}

/** Renders the visible lines, and loads further lines when the user scrolls to an end. */
export function LogLines({ log, target, needle, wraps, onJump }: LogLinesProps) {
  const { entries, isFollowing, isLoading, hasOlder, hasNewer } = useStore(log.state);
  const viewport = useRef<HTMLDivElement>(null);
  const lastScroll = useRef({ scrollTop: 0, scrollHeight: 0 });
  const hasJumped = useRef(false);
  const list = useVirtualizer({
    count: entries.length,
    getScrollElement: () => viewport.current,
    getItemKey: useCallback((index: number) => entries[index]?.line.key ?? -1, [entries]),
    estimateSize: () => LINE_HEIGHT,
    // Keeps the visible lines in place when older lines are added above them.
    anchorTo: "end",
    overscan: 20,
  });
  const height = list.getTotalSize();
  const targetIndex = target ? entries.findIndex(({ line }) => line.rank >= target) : -1;

  useLayoutEffect(() => {
    if (isFollowing) viewport.current?.scrollTo({ top: height });
  }, [isFollowing, height, entries]);

  useLayoutEffect(() => {
    if (!target || hasJumped.current) return;
    hasJumped.current = !isLoading;
    list.scrollToIndex(targetIndex < 0 ? entries.length - 1 : targetIndex, { align: "center" });
  }, [list, isLoading, target, targetIndex, entries]);

  function onScroll({ currentTarget: { scrollTop, scrollHeight, clientHeight } }: UIEvent) {
    const last = lastScroll.current;
    lastScroll.current = { scrollTop, scrollHeight };
    const isAtEnd = scrollHeight - scrollTop - clientHeight < EDGE;
    // The position also decreases when lines disappear.
    const movedUp = scrollTop < last.scrollTop && scrollHeight >= last.scrollHeight && !isAtEnd;
    if (movedUp) log.setFollowing(false);
    if (isLoading) return;
    if (movedUp && scrollTop < EDGE && hasOlder) log.load("older");
    if (scrollTop > last.scrollTop && isAtEnd && hasNewer) log.load("newer");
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
            {entries[index] && <LogLine {...entries[index]} needle={needle} onJump={onJump} />}
          </div>
        ))}
      </div>
    </div>
  );
}
