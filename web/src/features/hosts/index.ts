export { placeText } from './model';
export { useHosts } from './queries';
export { HostSelect } from './ui/HostSelect';
