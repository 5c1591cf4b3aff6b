import { Eye, EyeOff } from "lucide-react";
import { useState } from "react";
import { Button } from "../components/Button";
import { Card } from "../components/Card";
import { Copy } from "../components/Copy";
import type { App, EnvValue } from "./model";

/** Lists the environment. Values start hidden, because people put passwords into them and share their screens. */
export function Variables({ app }: { app: App }) {
  const [isShown, setShown] = useState(false);
  const variables = Object.entries(app.env ?? {});
  for (const { name: container, environment = {} } of app.containers ?? []) {
    for (const [name, value] of Object.entries(environment))
      variables.push([`${name} (${container})`, value]);
  }
  if (variables.length === 0) return null;

  function describe(value: EnvValue) {
    if (typeof value === "string")
      return isShown ? <Copy text={value} /> : <span className="muted">••••••••</span>;
    return <span className="tag">secret {app.secrets?.[value.secret]?.source}</span>;
  }

  const toggle = (
    <Button icon={isShown ? EyeOff : Eye} onClick={() => setShown(!isShown)}>
      {isShown ? "Hide values" : "Show values"}
    </Button>
  );
  return (
    <Card title="Variables" actions={toggle}>
      <dl className="facts variables">
        {variables.map(([name, value]) => (
          <div key={name}>
            <dt className="mono">{name}</dt>
            <dd>{describe(value)}</dd>
          </div>
        ))}
      </dl>
    </Card>
  );
}
