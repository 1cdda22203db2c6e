// Requests to the Go test that runs the script.
import { createInterface } from 'node:readline';

const input = createInterface({ input: process.stdin });
const replies = input[Symbol.asyncIterator]();

// request has the test carry out one of its actions, and returns the result.
export async function request(...words) {
  console.log(`do ${words.join(' ')}`);
  return JSON.parse((await replies.next()).value);
}

// hangUp lets the script exit.
export const hangUp = () => input.close();
