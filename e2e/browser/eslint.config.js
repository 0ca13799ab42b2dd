import js from '@eslint/js';
import globals from 'globals';

// Paths are relative to the repository.
export default [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'max-len': ['error', { code: 130 }], 'no-var': 'error', 'prefer-const': 'error' } },
  { files: ['e2e/**/*.js'], languageOptions: { globals: globals.node } },
  { files: ['operator/**/*.js'], languageOptions: { globals: globals.browser } },
];
