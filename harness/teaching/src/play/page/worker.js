// Answers the page beside it, by the playground's own code: see `ask.js`.
import start, { answer } from './playground.js';

const isReady = start({ module_or_path: new URL('playground_bg.wasm', import.meta.url) });

addEventListener('message', async ({ data }) => {
  try {
    await isReady;
    postMessage(answer(data));
  } catch (error) {
    postMessage(JSON.stringify({ error: `this browser cannot run the playground: ${error}` }));
  }
});
