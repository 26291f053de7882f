// node configure.mjs
import { follow } from './synod.mjs';

for await (const settings of follow('config/')) {
  console.log('reloading with', JSON.stringify(Object.fromEntries(settings)));
}
