import { defineConfig } from "vitest/config";

const master = `http://${process.env.MEZZO_MASTER ?? "127.0.0.1:5050"}`;

export default defineConfig({
  base: "/ui/",
  // The content security policy forbids `data:` URLs.
  build: { assetsInlineLimit: 0 },
  server: { proxy: { "^/(ui/api/|(?!ui))": { target: master, ws: true } } },
  test: { include: ["src/**/*.test.ts"] },
});
