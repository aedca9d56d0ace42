export { secondFactorQuery } from './queries';
