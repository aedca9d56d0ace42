export { placeText } from './model';
export { hostsQuery, useHosts } from './queries';
