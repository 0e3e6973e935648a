// Paths are relative to the root of the repository, from where `console/lint/run` calls ESLint.
"use strict";
const js = require("@eslint/js");
const globals = require("globals");

const message = "Users' text must stay text: describe elements with `h` of dom.js.";
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe"].map((property) => ({ property, message }));

module.exports = [
  js.configs.recommended,
  {
    rules: {
      "eqeqeq": ["error", "always", { null: "ignore" }],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["console/assets/**/*.js"], languageOptions: { globals: globals.browser }, rules: { "no-restricted-properties": ["error", ...markup] } },
  // Tests send functions to the browser.
  { files: ["tests/console/**/*.js"], languageOptions: { sourceType: "commonjs", globals: { ...globals.node, ...globals.browser } } },
  { files: ["tests/clients/{shapes,serializers}/*.js"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  { files: ["examples/pubsub/node/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
