import { Server } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";
import { AgentState } from "../agents/AgentState";
import { useWatch } from "../api/hooks";
import type { MapCell } from "../api/protocol";
import { agentCommand } from "../api/session";
import { ToneIcon } from "../components/Badge";
import { Card } from "../components/Card";
import { Segments } from "../components/Filters";
import { Loaded } from "../components/Loaded";
import { Empty } from "../components/Placeholder";
import { formatCount, formatPercent } from "../format";
import { agentPath, taskPath } from "../paths";
import { CPUS, formatAmounts, MEMORY } from "../resources";
import "./ClusterMap.css";

/** Maximum number of agents whose tasks are drawn one by one. */
const DETAILED_AGENTS = 48;
/** Number of `--series-N` variables. */
const COLOURS = 6;
const OPTIONS = [CPUS, MEMORY].map(({ name, label }) => ({ value: name, label }));

interface MapProps {
  cells: MapCell[];
  resource: string;
}

export function ClusterMap() {
  const remote = useWatch("map", {});
  const [resource, setResource] = useState<string>(CPUS.name);

  function draw(cells: MapCell[]) {
    if (cells.length === 0) {
      return <Empty icon={Server} title="No agents yet" command={agentCommand()} />;
    }
    const hasTasks = cells.every((cell) => cell.taskCount === 0 || cell.tasks.length > 0);
    const View = hasTasks && cells.length <= DETAILED_AGENTS ? TaskMap : HeatMap;
    return <View cells={cells} resource={resource} />;
  }

  return (
    <Card
      title="Where tasks run"
      actions={
        <Segments label="Resource" value={resource} options={OPTIONS} onChange={setResource} />
      }
    >
      <Loaded remote={remote}>{draw}</Loaded>
    </Card>
  );
}

/** Draws each agent as a bar and each task as a part of it. Pointing at a name highlights its tasks. */
function TaskMap({ cells, resource }: MapProps) {
  const [, navigate] = useLocation();
  const [highlighted, setHighlighted] = useState<string>();
  const names = commonNames(cells);
  const colour = (name: string) => `var(--series-${names.indexOf(name) + 1 || "other"})`;
  const highlight = (name: string) => ({
    onPointerEnter: () => setHighlighted(name),
    onPointerLeave: () => setHighlighted(undefined),
  });

  return (
    <>
      <Zones cells={cells} className="map-agents">
        {(cell) => (
          <AgentTile key={cell.agentId} cell={cell} resource={resource}>
            {cell.tasks
              .toSorted((a, b) => a.name.localeCompare(b.name))
              .map((task) => (
                <span
                  key={taskPath(task)}
                  title={`${task.name}\n${formatAmounts(task.resources)}`}
                  data-faded={
                    cell.state === "suspect" ||
                    (highlighted !== undefined && highlighted !== task.name)
                  }
                  style={{
                    flexGrow: share(task.resources[resource], cell.total[resource]),
                    color: colour(task.name),
                  }}
                  onClick={() => navigate(taskPath(task))}
                  {...highlight(task.name)}
                />
              ))}
          </AgentTile>
        )}
      </Zones>
      <div className="map-legend">
        {names.map((name) => (
          <Link
            key={name}
            className="truncate"
            href={`/tasks?q=${encodeURIComponent(name)}`}
            {...highlight(name)}
          >
            <span style={{ background: colour(name) }} />
            {name}
          </Link>
        ))}
      </div>
    </>
  );
}

interface CellProps {
  cell: MapCell;
  resource: string;
}

function AgentTile({ cell, resource, children }: CellProps & { children: ReactNode }) {
  const allocated = share(cell.allocated[resource], cell.total[resource]);
  return (
    <div className="map-agent">
      <Link href={agentPath(cell.agentId)}>
        <span className="truncate">{cell.hostname}</span>
        {cell.state === "active" ? (
          <span className="muted">
            {formatCount(cell.taskCount, "task")} · {formatPercent(allocated)}
          </span>
        ) : (
          <AgentState state={cell.state} />
        )}
      </Link>
      {/* Keyboards and screen readers reach the same tasks through the agent's link. */}
      <div className="map-bar" aria-hidden>
        {children}
      </div>
    </div>
  );
}

function HeatMap({ cells, resource }: MapProps) {
  return (
    <>
      <Zones cells={cells} className="map-heat">
        {(cell) => <HeatCell key={cell.agentId} cell={cell} resource={resource} />}
      </Zones>
      <p className="map-legend">
        A stronger colour means that more is allocated. A triangle marks agents that are not active.
      </p>
    </>
  );
}

function HeatCell({ cell, resource }: CellProps) {
  const allocated = formatPercent(share(cell.allocated[resource], cell.total[resource]));
  const isSingle = cell.agents === 1;
  const name = isSingle ? cell.hostname : `${cell.agents} agents from ${cell.hostname}`;
  return (
    <Link
      href={isSingle ? agentPath(cell.agentId) : `/agents?q=${encodeURIComponent(cell.zone ?? "")}`}
      title={`${name}: ${formatCount(cell.taskCount, "task")}, ${allocated} allocated`}
      style={{ background: `color-mix(in srgb, var(--series-1) ${allocated}, var(--selected))` }}
    >
      {cell.inactive > 0 && <ToneIcon tone="warning" />}
    </Link>
  );
}

interface ZonesProps {
  cells: MapCell[];
  className: string;
  children: (cell: MapCell) => ReactNode;
}

function Zones({ cells, className, children }: ZonesProps) {
  return [...Map.groupBy(cells, (cell) => cell.zone)].map(([zone, members]) => (
    <section key={zone} className="map-zone">
      {zone && <h3>{zone}</h3>}
      <div className={className}>{members.map(children)}</div>
    </section>
  ));
}

function share(amount = 0, total = 0): number {
  return total > 0 ? Math.min(amount / total, 1) : 0;
}

/** Returns the most frequent task names in alphabetical order, so that scaling does not swap colours. */
function commonNames(cells: MapCell[]): string[] {
  const byName = Map.groupBy(
    cells.flatMap((cell) => cell.tasks),
    (task) => task.name,
  );
  return [...byName]
    .sort(([, a], [, b]) => b.length - a.length)
    .slice(0, COLOURS)
    .map(([name]) => name)
    .sort();
}
