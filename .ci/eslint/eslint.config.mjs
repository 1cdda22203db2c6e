import js from '@eslint/js';
import globals from 'globals';

// The tests run in Node.js, and pass some of their functions to a browser.
export default [js.configs.recommended, { languageOptions: { globals: { ...globals.node, ...globals.browser } } }];
