// Reads a simulation from each line of the standard input, and prints the simulator's result.
// The simulator has the AGPL licence, so it runs only in this separate process.
import { createInterface } from 'node:readline';
import { runSimulation } from '@cloud-copilot/iam-simulate';

for await (const line of createInterface({ input: process.stdin })) {
  const response = await runSimulation(JSON.parse(line), {});
  const ignored = response.result?.ignoredContextKeys ?? [];
  if (response.resultType === 'error') console.log(`Error ${JSON.stringify(response.errors)}`);
  else if (ignored.length > 0) console.log(`Error: the simulator ignores ${ignored}`);
  else console.log(response.overallResult);
}
