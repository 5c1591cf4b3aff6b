import { Undo2 } from "lucide-react";
import { useState } from "react";
import { usePermission } from "../../api/hooks";
import { ActionButton } from "../../components/ActionButton";
import { Command } from "../../components/Copy";
import { planned } from "../api";
import { ForceField } from "./AppAction";

interface RollBackProps {
  id: string;
  release: number;
}

export function RollBackProject({ id, release }: RollBackProps) {
  const denied = usePermission("manage_apps", `${id}/`);
  const body = (form: FormData) => ({ release, withData: form.has("withData") });
  return (
    <ActionButton
      label="Roll back"
      title={`Roll back ${id} to release ${release}`}
      icon={Undo2}
      denied={denied}
      {...planned("rollback", id, body)}
    >
      <RollbackForm id={id} release={release} />
    </ActionButton>
  );
}

function RollbackForm({ id, release }: RollBackProps) {
  const [withData, setWithData] = useState(false);
  return (
    <>
      <p>Undoes the later releases. Settings and volumes stay as they are.</p>
      <label className="row">
        <input
          type="checkbox"
          name="withData"
          checked={withData}
          onChange={(event) => setWithData(event.target.checked)}
        />
        Include apps with data
      </label>
      <ForceField />
      <Command text={`mezzo app rollback ${id} --to ${release}${withData ? " --with-data" : ""}`} />
    </>
  );
}
