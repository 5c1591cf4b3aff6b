import { defineConfig } from "vitest/config";

const master = `http://${process.env.MEZZO_MASTER ?? "127.0.0.1:5050"}`;

export default defineConfig({
  base: "/ui/",
  build: {
    target: ["chrome123", "firefox121", "safari17.5"],
    cssCodeSplit: false,
    // Lucide's "use client" directives only matter for rendering on a server.
    rolldownOptions: { checks: { moduleLevelDirective: false } },
    license: { fileName: "licenses.txt" },
  },
  server: { proxy: { "/ui/api/": { target: master, ws: true } } },
  test: { include: ["src/**/*.test.ts"] },
});
