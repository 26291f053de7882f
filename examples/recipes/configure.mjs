// node configure.mjs
import { Client } from '../../clients/javascript/src/index.js';

for await (const { values } of new Client().follow('config/')) {
  console.log('reloading with', JSON.stringify(Object.fromEntries(values)));
}
