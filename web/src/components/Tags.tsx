/** Shows labels or attributes. */
export function Tags({ values }: { values: Record<string, string> }) {
  const entries = Object.entries(values);
  if (entries.length === 0) return <span className="muted">None</span>;
  return (
    <span className="tags">
      {entries.map(([name, value]) => (
        <span key={name} className="tag">
          {name}:{value}
        </span>
      ))}
    </span>
  );
}
