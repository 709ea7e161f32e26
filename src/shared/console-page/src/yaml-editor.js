// The text area for YAML that the editor and the Apply page share.

// Tab indents, because YAML has no tabs. Escape calls `leave`, so that the keyboard is not trapped.
export function yamlEditor(CodeMirror, host, value, leave) {
  const extraKeys = { Tab: "indentMore", "Shift-Tab": "indentLess", Esc: leave };
  return CodeMirror(host, { value, mode: "yaml", lineNumbers: true, extraKeys, screenReaderLabel: "YAML; Escape leaves the text" });
}
