export { meQuery, useAcceptLink, useLinkLook, useSignIn, useSignOut } from './queries';
export { CodeInput, SetupDetails } from './ui/SecondFactorFields';
export { SignInForm, useWait } from './ui/SignInForm';
