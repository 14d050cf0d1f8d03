// One run in a worker of its own. Ending the worker ends any work that a file has caused.
export class Simulation {
  #worker = new Worker(new URL("worker.js", import.meta.url), { type: "module" });
  #waiting = [];

  constructor() {
    this.#worker.onmessage = ({ data }) => this.#waiting.shift()(data);
    this.#worker.onerror = () => this.#waiting.shift()?.({ isFatal: true, error: "The simulator cannot be loaded. Reload the page." });
  }

  // Resolves to the worker's answer, which has `error` if the request was refused. After `end`, it does not resolve.
  ask(request, fields) {
    return new Promise(resolve => {
      this.#waiting.push(resolve);
      this.#worker.postMessage({ request, ...fields });
    });
  }

  end() {
    this.#worker.terminate();
  }
}
