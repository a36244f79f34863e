const js = require('@eslint/js');

module.exports = [
  js.configs.recommended,
  {
    files: ['**/*.js'],
    languageOptions: { sourceType: 'script' },
    // The scripts share one scope, in which tsc checks for undefined names.
    rules: { 'no-undef': 'off', eqeqeq: 'error', 'prefer-const': 'error', complexity: ['error', 12] },
  },
];
