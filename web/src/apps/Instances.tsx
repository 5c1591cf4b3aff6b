import { Box, Moon } from "lucide-react";
import { useState } from "react";
import { Card } from "../components/Card";
import { Copy } from "../components/Copy";
import { Empty } from "../components/Placeholder";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatBytes, formatCores } from "../format";
import { taskPath } from "../paths";
import type { Total } from "../usage/series";
import { type AppProps, PAGE_SIZE } from "./api";
import type { Instance } from "./model";
import { Pager } from "./Pager";
import { instanceIdOf, lastSegment, shortInstanceId } from "./paths";
import { StateBadge } from "./states";

type Row = Instance & { name: string; usage?: Total };

const COLUMNS: Column<Row>[] = [
  {
    title: "Instance",
    cell: ({ name, taskId }) => (
      <code>
        {name} <span className="muted">{shortInstanceId(taskId)}</span>
      </code>
    ),
  },
  {
    title: "State",
    cell: ({ state, silentSince, spare }) => (
      <>
        <StateBadge state={state} silentSince={silentSince} />{" "}
        {spare && <span className="tag">spare</span>}
      </>
    ),
  },
  {
    title: "Address",
    from: "medium",
    cell: ({ host, ports: [port] }) => <Copy text={port ? `${host}:${port}` : host} />,
  },
  {
    title: "CPU",
    width: 65,
    align: "right",
    from: "medium",
    cell: ({ usage }) => usage && formatCores(usage.cpus),
  },
  {
    title: "Memory",
    width: 85,
    align: "right",
    from: "medium",
    cell: ({ usage }) => usage && formatBytes(usage.memory),
  },
  {
    title: "Started",
    width: 105,
    align: "right",
    from: "medium",
    cell: ({ startedAt }) => startedAt && <Time at={startedAt} />,
  },
];

/** Shows a table for each version that has instances, newest first. */
export function Instances({
  status,
  frameworkId,
  usage,
}: AppProps & { usage: Map<string, Total> }) {
  const instances = status.instances.map((instance) => ({
    ...instance,
    name: `${lastSegment(status.app.id)}.${instance.index}`,
    usage: usage.get(instanceIdOf(instance.taskId)),
  }));
  const versions = [...new Set(instances.map(({ version }) => version))].sort().reverse();
  if (versions.length === 0) {
    return (
      <Card title="Instances">
        {status.sleeping ? (
          <Empty icon={Moon} title="The app sleeps">
            The next request to its route starts an instance.
          </Empty>
        ) : (
          <Empty icon={Box} title="No instance runs">
            {status.target === 0 &&
              (status.autoscale
                ? "Requests do not start a stopped app."
                : "Scale the app to start it again.")}
          </Empty>
        )}
      </Card>
    );
  }
  return (
    <div className="stack">
      {versions.map((version) => (
        <VersionInstances
          key={version}
          version={version}
          frameworkId={frameworkId}
          instances={instances.filter((instance) => instance.version === version)}
        />
      ))}
    </div>
  );
}

interface VersionInstancesProps {
  version: string;
  frameworkId: string;
  instances: Row[];
}

function VersionInstances({ version, frameworkId, instances }: VersionInstancesProps) {
  const [first, setFirst] = useState(0);
  const title = instances[0]?.outdated ? "Outdated instances" : "Instances";
  const href = ({ taskId }: Instance) => taskPath({ frameworkId, taskId });
  const actions = (
    <>
      <span className="muted">
        Version of <Time at={version} absolute />
      </span>
      <Pager first={first} total={instances.length} onChange={setFirst} />
    </>
  );
  return (
    <Card title={title} actions={actions} flush>
      <Table
        label={title}
        columns={COLUMNS}
        rows={instances.slice(first, first + PAGE_SIZE)}
        rowKey={({ taskId }) => taskId}
        href={href}
        logsHref={(instance) => `${href(instance)}/logs`}
      />
    </Card>
  );
}
