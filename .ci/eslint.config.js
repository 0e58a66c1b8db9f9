// The rules of .ci/steps/lint for JavaScript.
const { configs } = require("@eslint/js");
const globals = require("globals");

module.exports = [
  configs.recommended,
  {
    languageOptions: { sourceType: "commonjs", globals: globals.node },
    // Express recognizes an error handler by its fourth parameter.
    rules: { "no-unused-vars": ["error", { argsIgnorePattern: "^next$" }] },
  },
  { files: ["bench/src/page/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["crates/kv-listeners/src/http/dashboard/*.js"], languageOptions: { sourceType: "module", globals: globals.browser } },
  // It has functions that run in the page.
  { files: ["tests/dashboard/*.js"], languageOptions: { globals: globals.browser } },
];
