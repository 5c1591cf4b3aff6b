import { TextFilter } from "../components/Filters";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useAppPage } from "./api";
import type { Kind } from "./model";
import { Pager } from "./Pager";

/** Follows the part of a list that the URL selects. `controls` changes the selection. */
export function useAppList(scope: { kind: Kind } | { group: string }) {
  const [text, setText] = useQueryParameter("q");
  const [first, setFirst] = useQueryParameter("first", "0");
  const { data, error } = useAppPage({ ...scope, text, first: Number(first) });
  const page = useLastValue(data);

  function filter(text: string) {
    setText(text);
    setFirst("0");
  }

  const controls = (
    <div className="row">
      <TextFilter label="Filter by name" value={text} onChange={filter} />
      <Pager
        first={Number(first)}
        total={page?.total ?? 0}
        onChange={(first) => setFirst(String(first))}
      />
    </div>
  );
  return { page, error, text, controls };
}
