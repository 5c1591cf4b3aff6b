import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json } from "@codemirror/lang-json";
import { HighlightStyle, indentOnInput, syntaxHighlighting } from "@codemirror/language";
import { type Diagnostic, lintGutter, setDiagnostics } from "@codemirror/lint";
import type { ChangeSpec } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, type ViewUpdate } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffectEvent, useLayoutEffect, useRef, useState } from "react";
import { flushSync } from "react-dom";
import type { DryRun } from "./useDryRun";

const COLOURS = HighlightStyle.define([
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--accent)" },
  { tag: tags.punctuation, color: "var(--text-muted)" },
]);

// The Tab key is left unbound, so that the keyboard can leave the editor.
const EXTENSIONS = [
  json(),
  history(),
  indentOnInput(),
  lintGutter(),
  lineNumbers(),
  syntaxHighlighting(COLOURS),
  keymap.of([...defaultKeymap, ...historyKeymap]),
  EditorView.lineWrapping,
  EditorView.contentAttributes.of({ "aria-label": "JSON", tabindex: "0" }),
];

interface JsonEditorProps {
  text: string;
  dryRun?: DryRun;
  onChange: (text: string) => void;
}

export function JsonEditor({ text, dryRun, onChange }: JsonEditorProps) {
  const container = useRef<HTMLDivElement>(null);
  const [view, setView] = useState<EditorView>();

  const onUpdate = useEffectEvent(({ docChanged, state }: ViewUpdate) => {
    // A later render would overwrite the keys that were typed in the meantime.
    if (docChanged && state.sliceDoc() !== text) flushSync(() => onChange(state.sliceDoc()));
  });

  useLayoutEffect(() => {
    const extensions = [EXTENSIONS, EditorView.updateListener.of(onUpdate)];
    const created = new EditorView({
      doc: text,
      extensions,
      parent: container.current ?? undefined,
    });
    setView(created);
    return () => created.destroy();
  }, []);

  useLayoutEffect(() => {
    const shown = view?.state.sliceDoc() ?? text;
    if (shown !== text) view?.dispatch({ changes: replacement(shown, text) });
  }, [view, text]);

  useLayoutEffect(() => {
    // Until the next answer, CodeMirror moves the old marks along with the edits.
    if (dryRun && dryRun.text !== text) return;
    const marks = (dryRun?.problems ?? []).map((problem): Diagnostic => ({
      ...problem,
      severity: "error",
    }));
    view?.dispatch(setDiagnostics(view.state, marks));
  }, [view, text, dryRun]);

  return <div ref={container} className="json-editor" />;
}

/** Replaces only the part that differs, which keeps the scroll position and the marks. */
function replacement(before: string, after: string): ChangeSpec {
  const shorter = Math.min(before.length, after.length);
  let [prefix, suffix] = [0, 0];
  while (prefix < shorter && before[prefix] === after[prefix]) prefix++;
  while (prefix + suffix < shorter && before.at(-1 - suffix) === after.at(-1 - suffix)) suffix++;
  return {
    from: prefix,
    to: before.length - suffix,
    insert: after.slice(prefix, after.length - suffix),
  };
}
