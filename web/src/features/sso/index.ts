export { SsoInNewTab, WithSso } from './ui/WithSso';
