import { Store, useStore } from "../store";

const clock = new Store(Date.now() / 1000);
setInterval(() => clock.set(Date.now() / 1000), 1000);

/** Returns the Unix time in seconds, and renders the component again every second. */
export function useNow(): number {
  return useStore(clock);
}
