import { Clock, Download } from "lucide-react";
import { useState } from "react";
import { ActionButton } from "../components/ActionButton";
import { Button } from "../components/Button";
import { Dialog } from "../components/Dialog";
import { Field } from "../components/Field";
import { DownloadLink } from "../files/DownloadLink";
import { type LogTask, STREAMS } from "./source";

export function JumpToTime({ onJump }: { onJump: (time: number) => void }) {
  const jump = async (form: FormData) => onJump(Date.parse(String(form.get("time"))));
  return (
    <ActionButton label="Jump" title="Jump to a time" icon={Clock} run={jump}>
      <TimeField />
    </ActionButton>
  );
}

function TimeField() {
  // The Swedish format is ISO 8601 in local time, which the input expects.
  const [now] = useState(() => new Date().toLocaleString("sv"));
  return (
    <Field label="Local time" hint="Shows the lines that were written around this time.">
      <input name="time" type="datetime-local" step={1} defaultValue={now} required />
    </Field>
  );
}

export function DownloadLogs({ tasks }: { tasks: LogTask[] }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button icon={Download} disabled={tasks.length === 0} onClick={() => setOpen(true)}>
        Download
      </Button>
      {isOpen && (
        <Dialog title="Download the whole output" onClose={() => setOpen(false)}>
          <ul className="log-downloads">
            {tasks.map((task) => (
              <li key={task.key} className="row">
                <span className="truncate">{task.label ?? task.name}</span>
                {STREAMS.map((stream) => (
                  <DownloadLink key={stream} task={task} path={stream} label={stream} rotated />
                ))}
              </li>
            ))}
          </ul>
        </Dialog>
      )}
    </>
  );
}
