import { ArrowDown, ArrowUp } from "lucide-react";
import {
  type FocusEvent,
  type PointerEvent,
  type ReactNode,
  useEffect,
  useRef,
  useState,
} from "react";
import type { Filter, Column as SortKey, Rows, Table, WindowQuery } from "../api/protocol";
import { useWindow } from "../api/useWindow";
import { holdOrder, type ListWindow, rangeAround } from "../api/window";
import { formatCount } from "../format";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { Loaded } from "./Loaded";
import { Empty } from "./Placeholder";
import {
  type Column,
  HeaderCell,
  minTableWidth,
  ROW_HEIGHT,
  type RowLayout,
  TableRow,
} from "./Table";
import "./WindowTable.css";

const SORT_LIMIT = "Sorted by time. Filter to 20,000 rows or fewer for other orders.";

export interface WindowColumn<Row> extends Column<Row> {
  sortBy?: SortKey;
}

interface WindowTableProps<T extends Table> extends RowLayout<Rows[T]> {
  label: string;
  table: T;
  filter?: Filter;
  columns: WindowColumn<Rows[T]>[];
  empty: ReactNode;
}

/** A live list of any length. The master filters and sorts it, and sends only the rows near the view. */
export function WindowTable<T extends Table>({
  label,
  table,
  filter,
  empty,
  ...layout
}: WindowTableProps<T>) {
  const scroller = useRef<HTMLDivElement>(null);
  const [firstVisible, setFirstVisible] = useState(0);
  const [order, toggleOrder] = useOrder(layout.columns);
  const range = rangeAround(firstVisible, innerHeight / ROW_HEIGHT);
  const remote = useWindow({ table, filter, order, ...range });

  useEffect(() => {
    scroller.current?.scrollTo({ top: 0 });
    setFirstVisible(0);
  }, [JSON.stringify([filter, order])]);

  if (remote.data?.total === 0) {
    return filter?.text ? <Empty title={`No ${table} match “${filter.text}”`} /> : empty;
  }
  return (
    <Loaded remote={remote}>
      {(list) => (
        <div
          ref={scroller}
          className="table window-table"
          onScroll={(event) =>
            setFirstVisible(Math.floor(event.currentTarget.scrollTop / ROW_HEIGHT))
          }
        >
          <table
            aria-label={label}
            style={{ minWidth: minTableWidth(layout.columns) }}
            aria-rowcount={list.total + 1}
          >
            <thead>
              <tr aria-rowindex={1}>
                {layout.columns.map((column) => (
                  <SortHeader
                    key={column.title}
                    column={column}
                    order={order}
                    isSortable={list.sortable}
                    onSort={toggleOrder}
                  />
                ))}
              </tr>
            </thead>
            <WindowBody list={list} {...layout} />
          </table>
          <footer>
            {formatCount(list.total, table.slice(0, -1))}
            {!list.sortable && ` · ${SORT_LIMIT}`}
          </footer>
        </div>
      )}
    </Loaded>
  );
}

/** Keeps the order in the URL, as `sort=name` or `sort=-name`. */
function useOrder<Row>(columns: WindowColumn<Row>[]) {
  const [sort, setSort] = useQueryParameter("sort");
  const by = columns.find(({ sortBy }) => sortBy === sort.replace("-", ""))?.sortBy;
  const toggle = (key: SortKey) => setSort(sort === key ? `-${key}` : key);
  return [by && { by, descending: sort !== by }, toggle] as const;
}

interface SortHeaderProps<Row> {
  column: WindowColumn<Row>;
  order: WindowQuery["order"];
  isSortable: boolean;
  onSort: (key: SortKey) => void;
}

function SortHeader<Row>({ column, order, isSortable, onSort }: SortHeaderProps<Row>) {
  const { sortBy, title } = column;
  if (!sortBy) return <HeaderCell column={column} />;
  const isEnabled = isSortable || sortBy === "time";
  const isCurrent = isEnabled && order?.by === sortBy;
  const direction = order?.descending ? "descending" : "ascending";
  return (
    <HeaderCell column={column} sort={isCurrent ? direction : undefined}>
      <button
        type="button"
        disabled={!isEnabled}
        title={isEnabled ? undefined : SORT_LIMIT}
        onClick={() => onSort(sortBy)}
      >
        {title}
        {isCurrent && (order.descending ? <ArrowDown /> : <ArrowUp />)}
      </button>
    </HeaderCell>
  );
}

/** Shows the window's rows, and holds their order while a row has the pointer or the focus. */
function WindowBody<Row extends { key: string }>({
  list,
  ...layout
}: RowLayout<Row> & { list: ListWindow<Row> }) {
  const [held, setHeld] = useState<ListWindow<Row>>();
  // The user has scrolled, filtered or sorted.
  if (held && held.queryKey !== list.queryKey) setHeld(list);
  const rows = held ? holdOrder(held.rows, list.rows) : list.rows;
  const hold = () => setHeld(held ?? list);

  function onPointerLeave({ currentTarget: body }: PointerEvent) {
    if (!body.querySelector(":focus-visible")) setHeld(undefined);
  }

  function onBlur({ currentTarget: body, relatedTarget }: FocusEvent) {
    if (!body.contains(relatedTarget) && !body.matches(":hover")) setHeld(undefined);
  }

  return (
    <tbody onPointerMove={hold} onPointerLeave={onPointerLeave} onFocus={hold} onBlur={onBlur}>
      <Spacer rows={Math.min(list.first, list.total)} />
      {rows.map((row, index) => (
        <TableRow
          key={row.key}
          row={row}
          rowIndex={list.first + index + 2}
          isStale={!list.rows.includes(row)}
          {...layout}
        />
      ))}
      <Spacer rows={list.total - list.first - rows.length} />
    </tbody>
  );
}

function Spacer({ rows }: { rows: number }) {
  return rows > 0 && <tr aria-hidden style={{ height: rows * ROW_HEIGHT }} />;
}
