export { logQuery } from './queries';
