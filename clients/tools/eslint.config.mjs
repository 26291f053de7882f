import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.nodeBuiltin } },
  { files: ['clients/javascript/**/*.js'], languageOptions: { sourceType: 'commonjs' }, rules: { strict: 'error' } },
];
