import { useCall } from "../api/hooks";
import type { StoredImage } from "../api/protocol";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { Copy } from "../components/Copy";
import { Loaded } from "../components/Loaded";
import { Empty } from "../components/Placeholder";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatBytes } from "../format";

const COLUMNS: Column<StoredImage>[] = [
  { title: "Image", cell: (image) => image.name },
  { title: "Digest", width: 220, from: "medium", cell: (image) => <Copy text={image.digest} /> },
  {
    title: "Last use",
    width: 110,
    cell: ({ in_use, last_used_unix_secs: time }) =>
      in_use ? <Badge tone="good">In use</Badge> : time && <Time at={time} />,
  },
  { title: "Size", width: 90, align: "right", cell: (image) => formatBytes(image.size_bytes ?? 0) },
];

export function AgentImages({ agentId }: { agentId: string }) {
  return (
    <Card title="Images" flush>
      <Loaded remote={useCall("agentImages", { agentId })}>
        {({ images = [] }) => (
          <Table
            label="Images"
            columns={COLUMNS}
            rows={images}
            rowKey={({ name, digest }) => `${name}@${digest}`}
            empty={<Empty title="No images">The agent pulls an image when a task needs it.</Empty>}
          />
        )}
      </Loaded>
    </Card>
  );
}
