import { navigate, useSearch } from "wouter/use-browser-location";

/** Keeps a value in the URL, so that a shared link shows the same view. */
export function useQueryParameter(name: string, fallback = ""): [string, (value: string) => void] {
  const search = useSearch();

  function set(value: string) {
    const url = new URL(location.href);
    if (value === fallback) url.searchParams.delete(name);
    else url.searchParams.set(name, value);
    navigate(url, { replace: true });
  }

  return [new URLSearchParams(search).get(name) ?? fallback, set];
}
