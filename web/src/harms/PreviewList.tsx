import { PlannedChanges } from "../apps/PlannedChanges";
import { Notice } from "../components/Notice";
import type { Preview } from "./model";

const WARNING = "warning: ";

/** Shows the same plan as the command line. */
export function PreviewList({ preview }: { preview: Preview }) {
  const { changes = [], effects = [], harms = [] } = preview;
  return (
    <>
      <PlannedChanges changes={changes} />
      {effects.map((effect) =>
        effect.startsWith(WARNING) ? (
          <Notice key={effect} tone="warning">
            {effect.slice(WARNING.length)}
          </Notice>
        ) : (
          <p key={effect}>{effect}</p>
        ),
      )}
      {harms.length > 0 && (
        <Notice tone="warning">
          <strong>This does harm:</strong>
          <ul aria-label="Harms">
            {harms.map(({ id, message, remedy }) => (
              <li key={id}>{remedy ? `${message}; ${remedy}` : message}</li>
            ))}
          </ul>
        </Notice>
      )}
    </>
  );
}
