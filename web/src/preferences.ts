import { Store } from "./store";

/** Returns a setting that the browser remembers. The first choice is the default. */
function preference<const T extends string>(key: string, choices: [T, ...T[]]): Store<T> {
  const saved = localStorage.getItem(key);
  const store = new Store(choices.find((choice) => choice === saved) ?? choices[0]);
  store.subscribe(() => localStorage.setItem(key, store.get()));
  return store;
}

export const themePreference = preference("mezzo.theme", ["system", "light", "dark"]);
export const shortcutsPreference = preference("mezzo.shortcuts", ["on", "off"]);
