// What the page asks, and who answers: the server that it came from, or the same code in this browser.

const menu = JSON.parse(document.getElementById('menu').textContent);

const askServer = async (question) => {
  const answer = await fetch('ask', { method: 'POST', body: question });
  return answer.text();
};

/** A worker answers in the order of the questions, and leaves this thread to the drawing. */
const askWorker = (() => {
  let worker = null;
  const waiting = [];
  return (question) => {
    worker ??= (() => {
      const one = new Worker('worker.js', { type: 'module' });
      one.addEventListener('message', ({ data }) => waiting.shift()(data));
      return one;
    })();
    worker.postMessage(question);
    return new Promise((done) => { waiting.push(done); });
  };
})();

/** The answer to `question`. Throws what is wrong with it. */
const ask = async (question) => {
  const engine = menu.engine === 'server' ? askServer : askWorker;
  let text;
  try {
    text = await engine(JSON.stringify(question));
  } catch {
    throw new Error('The server is not responding. Is `cargo xtask play` still running?');
  }
  const answer = JSON.parse(text);
  if (answer.error) throw new Error(answer.error);
  return answer;
};

