import { readFileSync } from "node:fs";
import type { Plugin } from "vite";
import { defineConfig } from "vitest/config";

const master = `http://${process.env.MEZZO_MASTER ?? "127.0.0.1:5050"}`;

/** Adds the licences of the fonts, because `build.license` covers only JavaScript. */
const fontLicenses: Plugin = {
  name: "font-licenses",
  generateBundle() {
    const texts = ["inter", "jetbrains-mono"].map((font) =>
      readFileSync(`node_modules/@fontsource-variable/${font}/LICENSE`, "utf8"),
    );
    this.emitFile({ type: "asset", fileName: "font-licenses.txt", source: texts.join("\n") });
  },
};

export default defineConfig({
  base: "/ui/",
  plugins: [fontLicenses],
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
