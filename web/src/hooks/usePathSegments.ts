import { usePathname } from "wouter/use-browser-location";
import { BASE } from "../paths";

/** Returns the decoded segments of the route. wouter's parameters are ambiguous for ids with `%` or `#`. */
export function usePathSegments(): string[] {
  return usePathname()
    .slice(BASE.length + 1)
    .split("/")
    .map(decodeURIComponent);
}
