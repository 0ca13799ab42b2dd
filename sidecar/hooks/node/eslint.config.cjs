'use strict';

const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { ecmaVersion: 2023, globals: globals.node },
    rules: {
      eqeqeq: 'error',
      'max-len': ['error', { code: 130, ignorePattern: 'code`' }],
      'no-unused-vars': ['error', { caughtErrorsIgnorePattern: '^_$' }],
      'no-var': 'error',
      'prefer-const': 'error',
      strict: 'error',
    },
  },
  // The hook must be silent.
  { files: ['src/**'], rules: { 'no-console': 'error' } },
  // Unsupported runtimes must be able to parse the entry point.
  { files: ['src/register.cjs'], languageOptions: { ecmaVersion: 2015 } },
];
