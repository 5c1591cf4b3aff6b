import type { ReactNode } from "react";
import type { Filter } from "../api/protocol";
import { formatConstant } from "../format";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { Segments, TextFilter } from "./Filters";

const ALL = "all";

interface ListFilterProps {
  label: string;
  /** States to choose from. The first state is the default, and "all" matches every row. */
  states?: string[];
  children: (filter: Filter) => ReactNode;
}

/** The controls above a list. Their values are kept in the URL. */
export function ListFilter({ label, states = [ALL], children }: ListFilterProps) {
  const [text, setText] = useQueryParameter("q");
  const [state, setState] = useQueryParameter("state", states[0]);
  // A link may select a state that is not among the usual choices.
  const options = [...new Set([...states, state])].map((value) => ({
    value,
    label: formatConstant(value),
  }));
  return (
    <>
      <div className="row">
        <TextFilter label={label} value={text} onChange={setText} />
        {options.length > 1 && (
          <Segments label="State" value={state} options={options} onChange={setState} />
        )}
      </div>
      {children({ text, state: state === ALL ? undefined : state })}
    </>
  );
}
