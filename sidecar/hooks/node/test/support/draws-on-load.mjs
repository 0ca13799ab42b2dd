import { randomUUID } from 'node:crypto';

export const instanceId = randomUUID();
export const draw = () => randomUUID();
