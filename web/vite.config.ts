import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { defineConfig, type Plugin } from "vitest/config";

const master = `http://${process.env.MEZZO_MASTER ?? "127.0.0.1:5050"}`;

/** Replaces scripts and styles by `NAME.gz`, which the master serves as `NAME`. */
const compress: Plugin = {
  name: "compress",
  writeBundle({ dir }) {
    for (const name of readdirSync(`${dir}/assets`).filter((name) => /\.(js|css)$/.test(name))) {
      const path = `${dir}/assets/${name}`;
      writeFileSync(`${path}.gz`, gzipSync(readFileSync(path), { level: 9 }));
      rmSync(path);
    }
  },
};

export default defineConfig({
  base: "/ui/",
  plugins: [compress],
  build: {
    target: ["chrome123", "firefox121", "safari17.5"],
    cssCodeSplit: false,
    license: { fileName: "licenses.txt" },
  },
  server: { proxy: { "/ui/api/": { target: master, ws: true } } },
  test: { include: ["src/**/*.test.ts"] },
});
