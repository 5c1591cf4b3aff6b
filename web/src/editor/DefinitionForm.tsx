import { useId, useRef, useState } from "react";
import { useSchedulerOnce } from "../apps/api";
import { isObject } from "../apps/json";
import type { Kind } from "../apps/model";
import { Field } from "../components/Field";
import { type Binding, image, withClearedFields, withDefaultNetwork } from "./bindings";
import { parse, print, type Problem } from "./document";
import { type Input, NAME, SECTIONS } from "./sections";

interface DefinitionFormProps {
  kind: Kind;
  isNew: boolean;
  text: string;
  /** The text before all edits. */
  original: string;
  problems: Problem[];
  onChange: (text: string) => void;
}

export function DefinitionForm(props: DefinitionFormProps) {
  const { kind, isNew, text, original, problems, onChange } = props;
  // While the JSON is broken, the form is locked and shows the last readable text.
  const [readable, setReadable] = useState(text);
  const isReadable = isObject(parse(text).definition);
  if (isReadable && text !== readable) setReadable(text);
  const { definition } = parse(readable);

  const network = useSchedulerOnce<{ enabled: boolean }>("/mezzo/v1/network");
  const beforeClearing = useRef(new Map<Binding, unknown>()).current;

  /** Returns the definition in which an empty input last had a value. */
  function lastFilled(binding: Binding): unknown {
    const initial = parse(original).definition;
    const wasCleared = !binding.read(definition) && binding.read(initial);
    return beforeClearing.get(binding) ?? (wasCleared ? initial : definition);
  }

  function write({ binding }: Input, value: string) {
    const base = value ? withClearedFields(definition, binding, lastFilled(binding)) : definition;
    if (value) beforeClearing.delete(binding);
    else beforeClearing.set(binding, definition);

    const edited = binding.write(base, value);
    const choosesNetwork = isNew && binding === image && network.data?.enabled;
    onChange(print(choosesNetwork ? withDefaultNetwork(edited) : edited));
  }

  const isShown = (input: Input) => !input.isHidden?.(definition);
  const problemOf = ({ binding }: Input) =>
    problems.find(({ path }) => binding.path.every((key, index) => key === path[index]));
  return (
    <div className="definition-form">
      {Object.entries(SECTIONS[kind]).map(([title, inputs]) => (
        <fieldset key={title} disabled={!isReadable}>
          <legend>{title}</legend>
          {inputs.filter(isShown).map((input) => (
            <FormInput
              key={input.label}
              input={input}
              value={input.binding.read(definition)}
              error={problemOf(input)?.message}
              readOnly={input === NAME && !isNew}
              onChange={(value) => write(input, value)}
            />
          ))}
        </fieldset>
      ))}
    </div>
  );
}

interface FormInputProps {
  input: Input;
  value: string;
  error?: string;
  readOnly: boolean;
  onChange: (value: string) => void;
}

function FormInput({ input, value, error, readOnly, onChange }: FormInputProps) {
  // Unfinished input such as "0." would not survive the trip through JSON.
  const [typed, setTyped] = useState<string>();
  const hintId = useId();
  const hint = error ?? input.hint;
  const Control = input.isMultiline ? "textarea" : "input";
  return (
    <Field label={input.label} hint={hint && <span id={hintId}>{hint}</span>}>
      <Control
        value={typed ?? value}
        readOnly={readOnly}
        spellCheck={false}
        autoCapitalize="off"
        aria-invalid={error !== undefined}
        aria-describedby={hint && hintId}
        onBlur={() => setTyped(undefined)}
        onChange={({ target }) => {
          setTyped(target.value);
          onChange(target.value);
        }}
      />
    </Field>
  );
}
