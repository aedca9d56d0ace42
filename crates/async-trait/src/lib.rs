//! `#[async_trait]`, as the crate of that name has it, but with one lifetime for all that a method
//! borrows.
//!
//! The original relates its lifetimes in a `where` clause, and rustc then proves again for each
//! method that all it calls is `Send` (rust-lang/rust#157595). Methods here cannot have generic
//! parameters of their own.

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{
    Block, Error, FnArg, ImplItem, Item, Lifetime, ParenthesizedGenericArguments, Pat,
    ReceiverKind, ReturnType, Signature, Stmt, TraitItem, Type, TypeReference, parse_macro_input,
    parse_quote, visit_mut::VisitMut,
};

/// Makes each `async fn` of a trait or its implementation return a boxed future. That is `Send`
/// unless the argument is `?Send`.
#[proc_macro_attribute]
pub fn async_trait(argument: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    expand(&argument.to_string().replace(' ', ""), &mut item)
        .map_or_else(Error::into_compile_error, |()| item.to_token_stream())
        .into()
}

fn expand(argument: &str, item: &mut Item) -> syn::Result<()> {
    let is_send = match argument {
        "" => true,
        "?Send" => false,
        _ => {
            return Err(Error::new_spanned(
                item,
                "expected #[async_trait] or #[async_trait(?Send)]",
            ));
        }
    };
    match item {
        Item::Trait(definition) => {
            definition.items.iter_mut().try_for_each(|member| match member {
                TraitItem::Fn(method) => {
                    box_future(&mut method.sig, method.default.as_mut(), is_send)
                }
                _ => Ok(()),
            })
        }
        Item::Impl(implementation) => {
            implementation.items.iter_mut().try_for_each(|member| match member {
                ImplItem::Fn(method) => {
                    box_future(&mut method.sig, Some(&mut method.block), is_send)
                }
                _ => Ok(()),
            })
        }
        _ => Err(Error::new_spanned(item, "#[async_trait] belongs on a trait or an impl")),
    }
}

fn box_future(
    signature: &mut Signature,
    body: Option<&mut Block>,
    is_send: bool,
) -> syn::Result<()> {
    if signature.asyncness.take().is_none() {
        return Ok(());
    }
    if !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &signature.generics,
            "an async method of a trait cannot have generic parameters",
        ));
    }
    let mut output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    BorrowRewriter.visit_type_mut(&mut output);
    let send = is_send.then(|| quote!(+ ::core::marker::Send));
    signature.generics = parse_quote!(<'future>);
    signature.output = parse_quote!(-> ::core::pin::Pin<Box<dyn ::core::future::Future<Output = #output> #send + 'future>>);
    signature.inputs.iter_mut().for_each(|input| BorrowRewriter.visit_fn_arg_mut(input));
    if let Some(body) = body {
        let moves = signature
            .inputs
            .iter_mut()
            .enumerate()
            .flat_map(|(position, input)| move_into_future(position, input));
        // The first `return` fixes the type, so that `?` and coercions work as in an `async fn`.
        body.stmts = parse_quote!(Box::pin(async move {
            if let Some(output) = None::<#output> {
                return output;
            }
            #(#moves)*
            let __output: #output = #body;
            #[allow(unreachable_code)]
            __output
        }));
    }
    Ok(())
}

/// As in an `async fn`, an argument lives as long as the future, even if the body does not use it.
fn move_into_future(position: usize, input: &mut FnArg) -> Vec<Stmt> {
    match input {
        FnArg::Receiver(receiver) if matches!(receiver.kind, ReceiverKind::Reference(..)) => vec![],
        FnArg::Receiver(receiver) => {
            let name = receiver.self_token;
            parse_quote!(let _ = &#name;)
        }
        FnArg::Typed(argument) if matches!(*argument.ty, Type::Reference(_)) => vec![],
        FnArg::Typed(argument) => {
            let name = format_ident!("__argument{position}");
            let pattern: Pat = std::mem::replace(&mut argument.pat, parse_quote!(#name));
            parse_quote!(let #name = #name; let #pattern = #name;)
        }
    }
}

/// Gives the outermost borrows of a type the lifetime of the future. What they refer to outlives
/// them anyway.
struct BorrowRewriter;

impl VisitMut for BorrowRewriter {
    fn visit_receiver_kind_mut(&mut self, receiver: &mut ReceiverKind) {
        if let ReceiverKind::Reference(_, lifetime, _) = receiver {
            *lifetime = Some(parse_quote!('future));
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        self.visit_lifetime_mut(reference.lifetime.get_or_insert_with(|| parse_quote!('_)));
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }

    /// The borrows in `Fn(&str)` belong to its calls.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {
    }
}
